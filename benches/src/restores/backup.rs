//! Restores from a backup in S3, whose every response takes 50 ms longer than on this machine.

use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tenure_archive::{Archive, OperatorKeys, show_time};

use super::day;
use super::plan::RestorePlan;
use super::tool::{Part, Row, hash_of, run_on};
use crate::delay::DelayingProxies;
use crate::load;
use crate::servers::server::{Kind, Server, Setup, free_port, tenant_name};
use crate::servers::{disk, process};

const ROUND_TRIP: Duration = Duration::from_millis(50);

/// The access key of the store, and its secret.
const ACCESS: &str = "bench";

/// An S3 server, which is killed when this is dropped.
struct Gateway(Child);

impl Gateway {
    /// Serves each directory in `buckets`, and writes a line into `log` for each request.
    fn start(program: &Path, port: u16, buckets: &Path, log: &Path) -> anyhow::Result<Self> {
        let (mut command, address) = (Command::new(program), format!("127.0.0.1:{port}"));
        command.env_clear().args(["--quiet", "--keep-alive", "--access", ACCESS, "--secret", ACCESS]);
        command.args(["--port", &address, "--access-log"]).arg(log).arg("posix").arg(buckets).stdout(Stdio::null());
        let mut gateway = Gateway(command.spawn().with_context(|| format!("start {}", program.display()))?);
        while TcpStream::connect(&address).is_err() {
            ensure!(gateway.0.try_wait()?.is_none(), "{} ended", program.display());
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(gateway)
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(super) fn measure(plan: &RestorePlan, dir: &Path) -> anyhow::Result<Part> {
    let (bucket, key_file, log) = (dir.join("buckets/backups"), dir.join("key"), dir.join("requests"));
    std::fs::create_dir_all(&bucket)?;
    std::fs::write(&key_file, "5a".repeat(32))?;
    let keys = OperatorKeys::parse(&std::fs::read(&key_file)?)?;
    let archive = Archive::open(&format!("file://{}", bucket.display()), keys)?;
    let day = load::block_on(day::write(plan, &archive, &bucket, &dir.join("lost")))?;
    disk::remove(&dir.join("lost"))?;
    let size = format!("{} The store has {} MB of it.", day.description, disk::disk_bytes(&bucket)? / 1_000_000);

    let (port, proxies) = (free_port()?, DelayingProxies::new(ROUND_TRIP)?);
    let _gateway = Gateway::start(&plan.tools.join("versitygw"), port, &dir.join("buckets"), &log)?;
    let endpoint = format!("http://127.0.0.1:{}", proxies.before(port)?);
    let with_store = |command: &mut Command| {
        command.env_clear().envs([("AWS_ACCESS_KEY_ID", ACCESS), ("AWS_SECRET_ACCESS_KEY", ACCESS)]);
        command.envs([("AWS_ENDPOINT", &endpoint[..]), ("AWS_ALLOW_HTTP", "true"), ("AWS_REGION", "us-east-1")]);
        command.env("TENURECTL_WATCH", "0").args(["--backup=s3://backups", "--backup-key-file"]).arg(&key_file);
    };
    // A new cell writes its own backup into another folder, and those requests do not count.
    let requests = || anyhow::Ok(std::fs::read_to_string(&log)?.lines().filter(|of| of.contains(&day.folder)).count());
    let restore = |server: &Server, member: &Setup, args: &[&str], reads_store: bool| {
        let mut command = plan.tenurectl(member);
        command.args(args);
        if reads_store {
            with_store(command.args(["--backup-cell", &day.folder]));
        }
        process::settle(server.pid());
        let (before, row) = (requests()?, run_on(server, &mut command)?);
        anyhow::Ok(Row { requests: Some(requests()? - before), ..row })
    };
    let check = |member: &Setup, tenant: &str, number: usize| {
        ensure!(hash_of(member, tenant)?.sha256 == day.hashes[number], "{tenant} differs from what was backed up");
        Ok(())
    };

    let (first, at) = (tenant_name(0), show_time(day.until_seconds));
    let one = ["tenant", "restore", &first, "--at", &at, "--as", "one"];
    let member = plan.setup(Kind::Tenured, dir.join("one"));
    let server = Server::start_with(member.clone(), with_store)?;
    let mut rows = vec![("one tenant, read by `tenurectl`", restore(&server, &member, &one, true)?)];
    check(&member, "one", 0)?;
    drop(server);

    let member = plan.setup(Kind::Tenured, dir.join("all"));
    let server = Server::start_with(member.clone(), with_store)?;
    rows.push(("all tenants, by `cell restore`", restore(&server, &member, &["cell", "restore"], true)?));
    (0..day.hashes.len()).try_for_each(|number| check(&member, &tenant_name(number), number))?;
    // The rebuilt cell knows the folder as its own past.
    rows.push(("one tenant, read by that cell", restore(&server, &member, &one, false)?));
    check(&member, "one", 0)?;
    Ok((size, rows))
}
