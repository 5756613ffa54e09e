//! A cluster version that is held, finalized and lowered. `TestWayBack` in `tests/apiserver` also
//! runs the older release.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use serde_json::Value;
use tenure_etcd_shim::storage::Rules;
use tenure_tests::child::program;
use tenure_tests::cluster::{Cluster, Member, Told};
use tenure_tests::wait::until;

use crate::upgrade::unpack;

const HOLD: &str = "--hold-cluster-version=true";

fn command_at(member: &Member, words: &str) -> Command {
    let mut command = Command::new(program("tenurectl"));
    command
        .env("HOME", &member.data_dir)
        .arg(format!("--endpoint=unix:{}", member.data_dir.join("admin.sock").display()))
        .args(words.split(' ').chain(["-o", "json"]));
    command
}

/// Returns what the command prints, and its messages.
pub(super) fn tenurectl(member: &Member, command: &str) -> (Value, String) {
    let output = command_at(member, command).output().unwrap();
    (serde_json::from_slice(&output.stdout).unwrap_or_default(), String::from_utf8(output.stderr).unwrap())
}

pub(super) fn change(member: &Member, command: &str, wanted: Rules) {
    let (printed, said) = tenurectl(member, command);
    assert_eq!(printed["cluster_version"], wanted.number(), "{said}");
    assert_eq!(printed["held"], wanted < Rules::NEWEST);
}

fn refused(member: &Member, command: &str, why: &str) {
    let (printed, said) = tenurectl(member, command);
    assert!(printed.is_null() && said.contains(why), "{printed} {said}");
}

fn finding(member: &Member) -> Option<Value> {
    let (reports, _) = tenurectl(member, "check");
    reports[0]["findings"].as_array()?.iter().find(|finding| finding["kind"] == "held").cloned()
}

/// Returns whether `check` takes the hold for a problem. `None`: it finds no hold.
fn reminder(member: &Member) -> Option<bool> {
    finding(member)?["is_problem"].as_bool()
}

pub(super) async fn reaches(member: &Member, rules: Rules) {
    until("the rules", async || (member.metric("tenure_cell_rules") == f64::from(rules.number())).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_is_held_until_it_is_finalized() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new("http", 1, dir.path(), &[HOLD]);
    let member = &mut cluster.members[0];
    std::fs::rename(unpack("with-headroom.tar.gz", dir.path()), &member.data_dir).unwrap();
    assert!(member.refusal(&[]).contains("set ETCD_HOLD_CLUSTER_VERSION=true"));
    member.tell(Told::InVariables);
    member.start();
    let ahead = member.data_dir.join("AHEAD");
    let file = until("the time of the hold", async || File::open(&ahead).ok()).await;
    assert_eq!(reminder(member), Some(false));

    assert!(member.stop());
    file.set_modified(SystemTime::now() - Duration::from_secs(7 * 86_400)).unwrap();
    member.tell(Told::InAFile);
    member.start();
    until("the reminder", async || reminder(member).unwrap().then_some(())).await;

    change(member, "cell downgrade --to 8", Rules::LOWEST);
    change(member, "cell finalize", Rules::NEWEST);
    assert_eq!(reminder(member), None);
    until("the next hold counts anew", async || (!ahead.exists()).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_downgrade_names_a_tenant_that_an_older_tenurectl_would_open() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new("http", 1, dir.path(), &[]);
    cluster.start_all();
    let member = &cluster.members[0];
    reaches(member, Rules::NEWEST).await;
    for command in ["tenant create other", "tenant create acme", "tenant suspend acme"] {
        tenurectl(member, command);
    }
    tenurectl(member, "tenant labels acme tenure.dev/fallen-back=2027-01-01T00:00:00Z");

    let (_, said) = tenurectl(member, "cell downgrade");
    assert!(said.contains("an etcd has taken over from \"acme\"") && !said.contains("\"other\""), "{said}");
    assert!(said.contains("now restart the members"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_downgrade_names_a_lost_majority_and_goes_on_when_it_is_back() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new("http", 3, dir.path(), &[]);
    cluster.start_all();
    let [first, others @ ..] = &mut cluster.members[..] else { unreachable!() };
    reaches(first, Rules::NEWEST).await;
    others.iter_mut().for_each(Member::kill);

    let mut downgrade = command_at(first, "cell downgrade").stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(downgrade.stderr.take().unwrap()).lines().map(Result::unwrap);
    let cause = lines.next().unwrap();
    assert!(cause.contains("majority lost: 1 of 3 answer: start the members that are down"), "{cause}");

    others.iter_mut().for_each(Member::start);
    let last = lines.last().unwrap();
    assert!(last.ends_with("with the older release, one at a time"), "{last}");
    assert!(downgrade.wait().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lowered_version_needs_all_members_and_outlasts_them() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new("http", 3, dir.path(), &[HOLD]);
    cluster.members.iter_mut().for_each(|member| member.tell(Told::InVariables));
    cluster.start_all();
    cluster.members.iter_mut().for_each(|member| member.forget_flags(&["hold-cluster-version"]));
    let [first, second, third] = &mut cluster.members[..] else { unreachable!() };
    // A new cell has nothing to go back to.
    reaches(first, Rules::NEWEST).await;
    refused(first, "cell downgrade --to 7", "tenurectl cell drain");
    refused(first, "cell downgrade --to 1000", "want a cluster version below");
    tenurectl(first, "tenant create full --stored-bytes 1000");
    let (_, said) = tenurectl(first, "cell downgrade --to 8");
    let (_, remedy) = said.trim().split_once("above its limit: run tenurectl ").expect(&said);
    tenurectl(first, remedy.trim_end_matches(" (FailedPrecondition)"));
    assert!(third.stop());
    refused(first, "cell downgrade", "member \"m2\"");
    reaches(first, Rules::NEWEST).await;
    third.start();
    for member in [third, second] {
        change(member, "cell downgrade", Rules::OF_RELEASE_BEFORE);
    }
    change(first, "cell downgrade --to 8", Rules::LOWEST);

    cluster.members.iter_mut().for_each(Member::kill);
    cluster.start_all();
    for member in &cluster.members {
        let hold = until("the hold", async || finding(member)).await;
        assert!(hold["what"].as_str().unwrap().contains("undo the downgrade"), "{hold}");
        assert!(!hold["remedy"].as_str().unwrap().contains("finalize"), "{hold}");
    }
    change(&cluster.members[0], "cell finalize", Rules::NEWEST);
}
