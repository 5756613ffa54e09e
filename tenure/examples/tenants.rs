//! A tenant for each customer, which is created, limited and deleted while the program runs.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use tenure::{ErrorKind, Tenure};

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let data_dir = tempfile::tempdir()?;
    let store = Tenure::builder(&data_dir).start().await?;

    // Tenants share neither keys nor revisions.
    let (acme, globex) = (store.create_tenant("acme").await?, store.create_tenant("globex").await?);
    assert_eq!(acme.put("plan", "free").await?.revision, globex.put("plan", "paid").await?.revision);
    assert_eq!(acme.get("plan").await?.ok_or("no plan")?.value, "free");
    println!("tenants: {:?}", store.tenants().await?);

    // A tenant that reaches its quota is refused, and the others go on.
    store.set_quota("acme", 100_000).await?;
    let upload = vec![0; 200_000];
    let refused = acme.put("upload", &upload).await.err().ok_or("the quota did not hold")?;
    assert_eq!(refused.kind(), ErrorKind::Exhausted);
    println!("acme: {refused}");
    globex.put("upload", &upload).await?;

    store.set_quota("acme", 1_000_000).await?;
    acme.resume_writes().await?;
    acme.put("upload", &upload).await?;

    store.delete_tenant("globex").await?;
    assert_eq!(globex.get("plan").await.map_err(|error| error.kind()), Err(ErrorKind::TenantNotFound));
    println!("tenants: {:?}", store.tenants().await?);

    store.stop().await;
    Ok(())
}
