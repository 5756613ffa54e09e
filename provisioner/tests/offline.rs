//! `tenurectl` without a cell: the files that it makes by itself, and its errors.

#![allow(clippy::unwrap_used)]

#[path = "../../fuzz/fuzz_targets/restored.rs"]
mod restored;

use std::process::{Command, Output};

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use saphyr::{LoadableYamlNode as _, Yaml};
use serde_json::{Value, json};
use tenure_provisioner::output::{self, Format};

fn tenurectl(dir: &std::path::Path, arguments: &[&str]) -> Output {
    command(dir, arguments).output().unwrap()
}

fn command(dir: &std::path::Path, arguments: &[&str]) -> Command {
    let beside = std::env::var_os("TENURED").unwrap_or_else(|| env!("CARGO_BIN_EXE_tenurectl").into());
    let mut command = Command::new(std::path::Path::new(&beside).with_file_name("tenurectl"));
    command.args(arguments).current_dir(dir).env("TENURECTL_CONFIG", dir.join("cells.json"));
    command
}

fn fails(dir: &std::path::Path, arguments: &[&str], code: i32) -> String {
    let output = tenurectl(dir, arguments);
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {output:?}");
    assert!(output.stdout.is_empty(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn output_that_nobody_reads_causes_no_panic() {
    for (arguments, code) in [(["completion", "bash"], 0), (["cell", "add"], 2), (["check", "--cell=east"], 1)] {
        let (dir, (reader, writer)) = (tempfile::tempdir().unwrap(), std::io::pipe().unwrap());
        drop(reader);
        let mut command = command(dir.path(), &arguments);
        let status = command.stdout(writer.try_clone().unwrap()).stderr(writer).status().unwrap();
        assert_eq!(status.code(), Some(code), "{arguments:?}");
    }
}

#[test]
fn what_goes_wrong_is_one_line_that_says_what_to_do() {
    let dir = tempfile::tempdir().unwrap();
    for (arguments, text) in [
        (&["tenant", "list"][..], "no member of cell \"local\" is reached: reach unix:./default.tenure/admin.sock: "),
        (
            &["tenant", "list", "--endpoint", "http://a:1"],
            "endpoint \"http://a:1\": want unix:PATH or https://HOST:PORT",
        ),
        (&["tenant", "list", "--endpoint", "https://a:1"], "https://a:1 needs --cacert, --cert and --key"),
        (&["tenant", "list", "--cell", "east"], "there is no cell \"east\": tenurectl cell list shows those there are"),
        (
            &["tenant", "create", "acme", "--leases", "many"],
            "--leases: \"many\": want a number such as 500, 20M or 8GiB",
        ),
        (&["tenant", "create", "acme", "--label", "x"], "label \"x\": want NAME=VALUE"),
        (&["tenant", "inspect", "snapshot.db"], "--from snapshot.db"),
        (&["tenant", "inspect", "--from", "http://127.0.0.1:1"], "etcdctl snapshot save"),
        (&["tenant", "rotate", "acme"], "--out DIR: where are the credentials that are to be renewed?"),
        (&["cell", "add", "east"], "where is it? --endpoint https://HOST:2382, with --cacert, --cert and --key"),
        (&["cell", "init", "--out", "c", "--member", "m1"], "--member \"m1\": want NAME=HOST[,HOST]"),
    ] {
        let said = fails(dir.path(), arguments, 1);
        assert!(said.starts_with("tenurectl: ") && said.trim_end().lines().count() == 1, "{said:?}");
        assert!(said.contains(text), "{arguments:?}: {said}");
    }
    for arguments in [&[][..], &["tenant"], &["tenant", "create"], &["tenant", "revoke", "a"], &["-o", "xml", "top"]] {
        fails(dir.path(), arguments, 2);
    }
}

#[test]
fn a_cell_is_made_once() {
    let dir = tempfile::tempdir().unwrap();
    let init =
        ["cell", "init", "--out", "cell", "--domain", "etcd.example", "--member", "m1=10.0.0.1", "--member", "m2=b"];
    let output = tenurectl(dir.path(), &init);
    assert!(output.status.success(), "{output:?}");
    let commands = String::from_utf8(output.stdout).unwrap();
    assert_eq!(commands.lines().count(), 2);
    assert!(commands.lines().all(|line| line.starts_with("tenured --name m")), "{commands}");
    let key = std::fs::metadata(dir.path().join("cell/ca.key")).unwrap();
    assert_eq!(std::os::unix::fs::PermissionsExt::mode(&key.permissions()) & 0o777, 0o600);
    let said = fails(dir.path(), &init, 1);
    assert!(said.contains("is there already: --add-members signs for further members"), "{said}");
}

#[test]
fn files_of_the_user_stay() {
    let dir = tempfile::tempdir().unwrap();
    let init = ["cell", "init", "--out", ".", "--member", "m1=a"];
    let [key, beside] = ["ca.key", "ca.crt.new"].map(|name| dir.path().join(name));
    std::fs::write(&key, "mine").unwrap();
    std::fs::write(&beside, "mine").unwrap();
    assert!(fails(dir.path(), &init, 1).contains("ca.key is there already"));
    std::fs::remove_file(key).unwrap();
    assert!(tenurectl(dir.path(), &init).status.success());
    assert_eq!(std::fs::read(beside).unwrap(), b"mine");
}

#[test]
fn control_characters_are_escaped_and_read_back() {
    let special = "\u{7f}\u{85}\u{9b}\u{2028}\u{2029}\u{202e}\u{feff}\u{fdd0}\u{fffe}\u{ffff}\u{1fffe}\u{10ffff}";
    let (name, all) = (format!("\\{special}"), ('\0'..=char::MAX).collect::<String>());
    let value = json!({ &name: [&all] });
    let [json, yaml] = [Format::Json, Format::Yaml].map(|format| output::data(format, &value));
    for text in [&json, &yaml, &output::table(&["KEY"], &[vec![all.clone()]])] {
        assert_eq!(text.chars().find(|c| special.contains(*c) || c.is_control() && *c != '\n'), None);
        assert!(text.contains('ä') && text.contains('\u{1f600}'), "other characters stay readable");
    }
    assert!(serde_json::from_str::<Value>(&json).unwrap() == value);
    assert!(Yaml::load_from_str(&yaml).unwrap()[0][name.as_str()][0].as_str() == Some(&all));
}

#[test]
fn shells_complete() {
    let dir = tempfile::tempdir().unwrap();
    for shell in ["bash", "zsh", "fish"] {
        let output = tenurectl(dir.path(), &["completion", shell]);
        assert!(output.status.success() && String::from_utf8_lossy(&output.stdout).contains("credentials"), "{shell}");
    }
}

#[test]
fn members_that_could_not_start_get_no_certificates() {
    let dir = tempfile::tempdir().unwrap();
    for (members, cause) in [
        ("m1=10.0.0.1:2379", "without scheme and port"),
        ("m1=[fd00::1]:2379", "without scheme and port"),
        ("m1=https://m1.example", "without scheme and port"),
        ("m1=10.0.0.256", "a DNS name or an IP address"),
        ("m1=10.0.1", "a DNS name or an IP address"),
        ("m1=a..example", "a DNS name or an IP address"),
        ("m1=0.0.0.0", "no machine has that address"),
        ("m1=::", "no machine has that address"),
        ("..=a", "with a name of letters"),
        ("m1=a,m2=b", "repeat --member"),
        ("m1=a --member m1=b", "given twice"),
        ("m1=a --domain *.example", "want a DNS name"),
    ] {
        let line = format!("cell init --detailed-exit-codes --out cell --member {members}");
        let said = fails(dir.path(), &line.split(' ').collect::<Vec<_>>(), 2);
        assert!(said.contains(cause), "{members}: {said}");
        assert!(!dir.path().join("cell").exists(), "{members}");
    }
    for command in [&["tenant", "credentials", "a"][..], &["tenant", "rotate", "a"], &["cell", "admin-credentials"]] {
        let said = fails(dir.path(), &[command, &["--out", "a", "--days", "0"]].concat(), 2);
        assert!(said.contains("from 1 to 3650"), "{said}");
    }
}

#[test]
fn a_shell_reads_the_line_of_an_added_member_whatever_its_directory() {
    let dir = tempfile::tempdir().unwrap();
    let out = "it's my $cell";
    tenurectl(dir.path(), &["cell", "init", "--out", out, "--member", "m1=10.0.0.1,other", "--member", "m2=[fd00::2]"]);
    let line = tenurectl(dir.path(), &["cell", "init", "--out", out, "--add-members", "--member", "m3=c"]).stdout;
    let script = format!("printf '%s|' {}", String::from_utf8(line).unwrap());
    let words = String::from_utf8(Command::new("sh").args(["-c", &script]).output().unwrap().stdout).unwrap();
    for wanted in [
        &format!("|--key-file|{}/{out}/m3/server.key|", dir.path().canonicalize().unwrap().display()),
        "|--initial-cluster|m1=https://10.0.0.1:2380,m2=https://[fd00::2]:2380,m3=https://c:2380|",
        "|--shared-cell|--initial-cluster-state|existing|",
    ] {
        assert!(words.contains(wanted), "{words}");
    }
}

#[test]
fn no_message_has_a_password() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("key"), "07".repeat(32)).unwrap();
    for (line, code, text) in [
        ("tenant import a --from postgres://u:s3cr3t,s3cr3t@db/kine", 1, "start a kine on it"),
        ("tenant import a --from u:s3cr3t@tcp(db:3306)/kine", 1, "start a kine on it"),
        ("tenant import a --from https://u:s3cr3t,s3cr3t@etcd:2379", 1, "give the user with --from-user"),
        ("tenant import a postgres://u:s3cr3t@db/kine", 2, "postgres://u:xxxxx@db/kine"),
        ("tenant list --endpoint https://u:s3cr3t@m1:2382", 1, "https://u:xxxxx@m1:2382"),
        ("backup list --backup ftp://u:s3cr3t@host/path --backup-key-file key", 1, "ftp://u:xxxxx@host/path"),
    ] {
        let said = fails(dir.path(), &line.split(' ').collect::<Vec<_>>(), code);
        assert!(said.contains(text) && !said.contains("s3cr3t"), "{line}: {said}");
    }
}

#[test]
fn a_moment_is_refused_where_it_is_given() {
    let dir = tempfile::tempdir().unwrap();
    for (moment, text) in [
        ("26-12-20 13:00Z", "all four digits"),
        ("1970-01-01T00:00:00Z", "after 1970"),
        ("2026-12-20 13:00-14:00", "span of time"),
    ] {
        assert!(fails(dir.path(), &["tenant", "restore", "a", "--at", moment], 2).contains(text), "{moment}");
        assert!(fails(dir.path(), &["tenant", "revoke", "a", "--all", "--before", moment], 1).contains(text));
    }
}

#[test]
fn only_the_database_of_an_archive_has_to_be_sound() {
    use std::io::Write as _;

    let gzip = |content: &[u8]| {
        let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packer.write_all(content).unwrap();
        packer.finish().unwrap()
    };
    let tgz = |files: &[&[u8]]| {
        let mut archive = tar::Builder::new(Vec::new());
        for (number, content) in files.iter().enumerate() {
            let mut header = tar::Header::new_ustar();
            header.set_size(content.len() as u64);
            archive.append_data(&mut header, number.to_string(), *content).unwrap();
        }
        gzip(&archive.into_inner().unwrap())
    };
    let snapshot = &include_bytes!("../../libs/etcd-file/tests/fixtures/etcd-3.7.snapshot.gz")[..];
    let log = gzip(b"a line of a log");
    let (cut_log, cut_snapshot, deep) = (&log[..log.len() - 9], &snapshot[..snapshot.len() - 9], tgz(&[&log]));
    let mut damaged = tgz(&[snapshot, cut_log]);
    let checksum = damaged.len() - 6;
    damaged[checksum] ^= 1;
    let dir = tempfile::tempdir().unwrap();
    for (archive, refusal) in [
        (tgz(&[cut_log, snapshot, cut_log]), None),
        (tgz(&[&deep, snapshot]), None),
        (tgz(&[&log, cut_snapshot]), Some("cannot be unpacked")),
        (tgz(&[&tgz(&[snapshot])]), Some("without end")),
        (tgz(&[snapshot, snapshot]), Some("several databases")),
        (damaged, Some("checksum")),
    ] {
        std::fs::write(dir.path().join("archive"), archive).unwrap();
        let output = tenurectl(dir.path(), &["tenant", "inspect", "--from", "archive"]);
        assert_eq!(output.status.success(), refusal.is_none(), "{refusal:?}: {output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(refusal.unwrap_or_default()), "{output:?}");
    }
}

#[test]
fn no_crafted_snapshot_makes_a_member_fail() {
    let seeds = if std::env::var_os("TENURE_FULL").is_some() { 20_000 } else { 400 };
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut restored = 0;
    for seed in 0..seeds {
        eprintln!("seed {seed}");
        let bytes: [u8; 320] = StdRng::seed_from_u64(seed).random();
        let mut choices = restored::Choices(&bytes);
        std::fs::write(file.path(), restored::crafted_file(&mut choices)).unwrap();
        restored += u64::from(restored::restore_and_use(file.path(), &mut choices));
    }
    assert!((seeds / 5..seeds).contains(&restored), "{restored} files were restored");
}
