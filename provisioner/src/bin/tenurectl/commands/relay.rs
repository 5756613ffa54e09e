//! `cell relay`: the end in a member's pod of a connection through `kubectl exec`.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;

use anyhow::Context as _;
use tenure_provisioner::kubectl::GREETING;
use tokio::task::spawn_blocking;

use crate::commands::print::print;
use crate::target::{Mistake, Target};

const BUFFER_BYTES: usize = 64 << 10;

/// Passes bytes both ways, until either side ends.
pub(super) async fn run(target: &Target) -> anyhow::Result<()> {
    let cell = target.only_chosen().await?;
    let path = cell.endpoints.first().and_then(|endpoint| endpoint.strip_prefix("unix:"));
    let path = path.ok_or(Mistake("a relay runs beside a member: say --endpoint unix:PATH".to_string()))?;

    let to_member = UnixStream::connect(path).with_context(|| format!("the member does not listen at {path}"))?;
    let from_member = to_member.try_clone()?;
    print(GREETING)?;

    let ended = tokio::select! {
        ended = spawn_blocking(|| pass(io::stdin(), to_member)) => ended,
        ended = spawn_blocking(|| pass(from_member, io::stdout())) => ended,
    };
    Ok(ended??)
}

/// Unlike `io::copy`, this holds no byte back until more arrive.
fn pass(mut from: impl Read, mut to: impl Write) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match from.read(&mut buffer)? {
            0 => return Ok(()),
            bytes => to.write_all(&buffer[..bytes])?,
        }
        to.flush()?;
    }
}
