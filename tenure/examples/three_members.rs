//! A cell of three members, which goes on while one of them is down.
//!
//! The members run in one process here and talk over socket files. On three machines, each program
//! starts one member, with URLs such as `http://10.0.0.1:2380`.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use tenure::{ErrorKind, Tenure};

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = tempfile::tempdir()?;
    let members = ["m1", "m2", "m3"].map(|name| (name, format!("unix://{}/{name}.sock", dir.path().display())));
    let start = async |name| Tenure::builder(dir.path().join(name)).cluster(name, &members)?.start().await;

    // Each member waits for a majority, so they start concurrently.
    let (m1, m2, m3) = tokio::try_join!(start("m1"), start("m2"), start("m3"))?;

    // Any member takes writes, and a read at any other sees them.
    m1.create_tenant("acme").await?.put("color", "red").await?;
    let acme = m2.client("acme").await?;
    assert_eq!(acme.get("color").await?.ok_or("no color")?.value, "red");
    println!("m2 reads what m1 wrote");

    // Two of three are a majority. If m1 was the leader, a write may fail while another takes over.
    // This put is harmless twice, so it is also retried when its outcome is not known.
    m1.stop().await;
    while let Err(error) = acme.put("color", "green").await {
        if !matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Indeterminate) {
            return Err(error.into());
        }
    }
    println!("m2 writes while m1 is down");

    // The member comes back with the same settings, and catches up.
    let m1 = start("m1").await?;
    assert_eq!(m1.client("acme").await?.get("color").await?.ok_or("no color")?.value, "green");
    println!("m1 is back and has that write");

    for member in [m1, m2, m3] {
        member.stop().await;
    }
    Ok(())
}
