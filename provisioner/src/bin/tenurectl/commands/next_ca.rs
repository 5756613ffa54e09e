//! The command that asks whom a new file of CAs would shut out, before members get that file.

use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use tenure_provisioner::fleet::census::some_of;
use tenure_provisioner::fleet::lockout::{AccessChange, shut_out_by};
use tenure_provisioner::fleet::members::Members;
use tenure_x509::files::{certificates_of, explain, only_certificates, read_pem};
use tenure_x509::{Certificate, KeyDigest, Roots};

use crate::target::{Mistake, Target};

pub(super) async fn check(target: &Target, file: &Path) -> anyhow::Result<()> {
    let path = file.display();
    let text = read_pem(file).with_context(|| format!("read {path}"))?;
    let mistake = |why: String| Mistake(format!("--file {path}: {why}"));
    let next_pem = only_certificates(&text).map_err(|error| mistake(explain(&error)))?;
    let signer = Roots::new(certificates_of(&next_pem)?.into_iter().take(1)).map_err(|why| mistake(why.to_string()))?;
    signer.check_all_may_sign().and_then(|()| signer.check_not_all_expired()).map_err(mistake)?;

    let cell = target.only_cell().await?.cell;
    let (members, name) = (Members::of(&cell).await?, &cell.name);
    ensure!(members.unanswered.is_empty(), "not all members can be asked: {}", some_of(&members.unanswered));
    // Members differ while a step is half done.
    let mut present = Vec::from_iter(members.reached().iter().map(|member| member.status.ca_pem.as_str()));
    present.dedup();
    ensure!(!present.contains(&""), "a member of cell {name:?} has no --issuer-cert-file, so its CAs are not known");
    for change in present.iter().flat_map(|present_pem| changes(present_pem, &next_pem)) {
        let (clients, unasked) = shut_out_by(&members, change).await?;
        if !clients.is_empty() {
            let (whom, advice) = (some_of(&clients), change.advice());
            bail!("do not install {path} yet: it would shut out connected clients of cell {name:?}: {whom}. {advice}");
        }
        ensure!(unasked == 0, "{unasked} members of cell {name:?} are too old to know their clients: upgrade them");
    }
    eprintln!("tenurectl: {path} shuts out no client that is connected to cell {name:?}");
    Ok(())
}

/// Returns what changes at a member. The first CA of a file signs.
fn changes<'a>(present_pem: &'a str, next_pem: &'a str) -> Vec<AccessChange<'a>> {
    let mut all = vec![AccessChange::DropCa { present_pem, next_pem, renewed_at_ms: 0 }];
    let (present, next) = (keys_of(present_pem), keys_of(next_pem));
    match present.iter().position(|key| Some(key) == next.first()) {
        Some(0) => {}
        // The members know since when they have had that CA, and report who lacks it.
        Some(_) => all.push(AccessChange::SignWithNextCa { offered_at_ms: 0 }),
        None => all.push(AccessChange::SignWithNextCa { offered_at_ms: i64::MAX }),
    }
    all
}

fn keys_of(pem: &str) -> Vec<KeyDigest> {
    let all = certificates_of(pem).unwrap_or_default();
    all.iter().flat_map(|der| Certificate::read(der)).map(|ca| ca.key_digest()).collect()
}
