//! TLS between members.

use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tenure_tests::cluster::Cluster;
use tenure_tests::wait::until;

use super::requests::{get, put, status};

/// Creates a CA and a certificate for members. Returns the flags that name the files.
fn certificates(dir: &Path, name: &str) -> [String; 4] {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap().signed_by(&key, &ca).unwrap();
    let file = |kind: &str, pem: String| {
        let path = dir.join(format!("{name}.{kind}"));
        std::fs::write(&path, pem).unwrap();
        format!("--peer-{kind}-file={}", path.display())
    };
    let mutual = "--peer-client-cert-auth".to_string();
    [file("trusted-ca", ca.pem()), file("cert", certificate.pem()), file("key", key.serialize_pem()), mutual]
}

#[tokio::test(flavor = "multi_thread")]
async fn members_talk_tls_and_trust_their_own_alone() {
    let dir = tempfile::tempdir().unwrap();
    let flags = certificates(dir.path(), "ours");
    let mut cluster = Cluster::new("https", 3, dir.path(), &flags.each_ref().map(String::as_str));
    cluster.start_all();
    put(&cluster.members[1], "k", "one").await;
    let [first, second, third] = &mut cluster.members[..] else { panic!("three members") };
    first.kill();
    put(second, "k", "two").await;
    first.start();
    assert_eq!(get(first, "k").await.as_deref(), Some("two"));

    // With a certificate of another CA the member reaches no peer, and no peer trusts it. The
    // others go on. With its own certificate it takes part again.
    third.kill();
    let foreign = certificates(dir.path(), "theirs");
    third.start_unready(&foreign.each_ref().map(String::as_str));
    put(first, "k", "three").await;
    for member in [&*first, &*second] {
        until("it has a leader", async || (status(member).await.leader != 0).then_some(())).await;
    }
    third.kill();
    third.start();
    assert_eq!(get(third, "k").await.as_deref(), Some("three"));
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_replaced_while_members_run() {
    let dir = tempfile::tempdir().unwrap();
    let flags = certificates(dir.path(), "ours");
    let mut cluster = Cluster::new("https", 3, dir.path(), &flags.each_ref().map(String::as_str));
    cluster.start_all();
    put(&cluster.members[1], "k", "one").await;
    // Certificates of another CA, in the same files. A member that starts knows only this CA.
    // Members that run must trust it.
    certificates(dir.path(), "ours");
    for member in &mut cluster.members {
        member.kill();
        member.start();
    }
    assert_eq!(get(&cluster.members[0], "k").await.as_deref(), Some("one"));
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_of_the_moment_are_enough_to_begin() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new("https", 3, dir.path(), &["--peer-auto-tls"]);
    cluster.start_all();
    put(&cluster.members[0], "k", "v").await;
    cluster.members[2].kill();
    cluster.members[2].start();
    assert_eq!(get(&cluster.members[2], "k").await.as_deref(), Some("v"));
}
