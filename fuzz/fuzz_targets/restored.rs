//! Restores a database file of an etcd, and sends requests to its tenant. Whatever the file has,
//! either the restore is refused, or nothing panics and nothing is a fault.
//!
//! The target `etcd_file` calls this, and so does a seeded test of `provisioner/tests`.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::encoding::{bytes as field, int64};
use tenure_etcd_file::{Element, Pages, Tree};
use tenure_provisioner::restore::FileHistory;
use tenure_provisioner::selection::KeySelection;
use tenure_storage::key_value::KeyValue;
use tenure_storage::limits::ARRIVING_REVISION_MAX;
use tenure_storage::{
    ArrivalCommand, AuthCommand, AuthRefusal, Caller, Command, Compare, DeleteRangeRequest, Envelope, HistoryEnd,
    KeyRange, Labels, LeaseId, LifeCommand, Limit, MemoryEngine, NoObserver, Pieces, Profile, PutRequest, RangeRequest,
    ReadError, Refusal, Reply, Revision, Rules, SortOrder, SortTarget, StateMachine, TenantCommand, TenantId,
    TenantLimits, TenantReader, TxnOp, TxnRequest, WatchSpec,
};

const TENANT: TenantId = TenantId(1);
const KEYS: [&[u8]; 5] = [b"a", b"a\0", b"b", b"/registry/events/a", b"\0"];
const NAMES: [&str; 3] = ["root", "other", ""];
const LEASES: [i64; 5] = [0, 1, -1, i64::MAX, i64::MIN];
const EXTREMES: [i64; 9] =
    [0, 1, -1, -2, 0xffff_fffe, ARRIVING_REVISION_MAX - 20, ARRIVING_REVISION_MAX, i64::MAX, i64::MIN];

/// Bytes that make one choice each. After the last, every choice is the first one.
pub(crate) struct Choices<'a>(pub(crate) &'a [u8]);

impl Choices<'_> {
    fn below(&mut self, end: u8) -> u8 {
        self.0.split_off_first().map_or(0, |byte| byte % end)
    }

    fn is_yes(&mut self) -> bool {
        self.below(2) == 1
    }

    fn of<T: Copy>(&mut self, all: &[T]) -> T {
        all[usize::from(self.below(u8::MAX)) % all.len()]
    }

    /// Returns mostly the usual number, so that many files are restored.
    fn or_extreme(&mut self, usual: i64) -> i64 {
        if self.below(32) == 1 { self.of(&EXTREMES) } else { usual }
    }

    fn shortly_before(&mut self, revision: i64) -> i64 {
        let usual = revision.saturating_sub(self.below(6).into()).max(1);
        self.or_extreme(usual)
    }
}

type Bucket = BTreeMap<Vec<u8>, Vec<u8>>;

fn position(main: i64, sub: i64) -> Vec<u8> {
    [&main.to_be_bytes()[..], b"_", &sub.to_be_bytes()].concat()
}

/// Returns a protobuf message whose fields are these numbers and then these strings.
fn message(numbers: &[i64], strings: &[&[u8]]) -> Vec<u8> {
    let (mut message, mut tags) = (Vec::new(), 1..);
    numbers.iter().zip(&mut tags).for_each(|(number, tag)| int64::encode(tag, number, &mut message));
    strings.iter().zip(tags).for_each(|(string, tag)| field::encode(tag, &string.to_vec(), &mut message));
    message
}

/// Returns changes that need not follow from each other, and their last revision.
fn changes(choices: &mut Choices<'_>) -> (Bucket, i64) {
    let (mut changes, mut main) = (Bucket::new(), 2i64);
    for sub in 0..choices.below(12) {
        main = choices.or_extreme(main).saturating_add(choices.below(3).into());
        let mut at = position(main, choices.or_extreme(sub.into()));
        let mut record = KeyValue { key: choices.of(&KEYS), ..KeyValue::default() };
        if choices.below(3) == 1 {
            at.push(b't');
        } else {
            (record.create_revision, record.mod_revision) = (choices.shortly_before(main), choices.or_extreme(main));
            (record.version, record.lease) = (choices.shortly_before(main), choices.of(&LEASES));
        }
        changes.insert(at, record.encode().into());
    }
    (changes, main)
}

/// Returns a file whose pages and records can be read, with any numbers in them.
pub(crate) fn crafted_file(choices: &mut Choices<'_>) -> Vec<u8> {
    let (changes, revision) = changes(choices);
    let [mut auth, mut roles, mut users, mut leases, mut meta]: [Bucket; 5] = Default::default();
    for _ in 0..choices.below(4) {
        let (id, ttl_seconds) = (choices.of(&LEASES[1..]), choices.of(&[60, i64::MAX]));
        let id = choices.or_extreme(id);
        leases.insert(id.to_be_bytes().into(), message(&[id, choices.or_extreme(ttl_seconds)], &[]));
    }
    for name in NAMES.map(str::as_bytes).into_iter().take(choices.below(4).into()) {
        let permission = message(&[choices.or_extreme(2)], &[choices.of(&KEYS), choices.of(&KEYS)]);
        roles.insert(name.into(), message(&[], &[name, &permission]));
        users.insert(name.into(), message(&[], &[name, b"hash", choices.of(&NAMES).as_bytes()]));
    }
    auth.insert("authEnabled".into(), vec![choices.below(4)]);
    auth.insert("authRevision".into(), choices.of(&EXTREMES).to_be_bytes().into());
    if choices.is_yes() {
        meta.insert("finishedCompactRev".into(), position(choices.shortly_before(revision), 0));
    }
    let buckets = [
        ("auth", auth),
        ("authRoles", roles),
        ("authUsers", users),
        ("key", changes),
        ("lease", leases),
        ("meta", meta),
    ];
    let fill = |pages: &mut Pages| {
        let roots = buckets.each_ref().map(|(name, entries)| {
            let mut tree = Tree::default();
            entries.iter().for_each(|(key, value)| tree.push(pages, Element::entry(key, value.clone())));
            Element::bucket(name, tree.finish(pages))
        });
        pages.finish(&roots)
    };
    let mut pages = Pages::written(fill(&mut Pages::counted()));
    fill(&mut pages);
    pages.take()
}

struct Member(StateMachine<MemoryEngine>);

impl Member {
    fn start(engine: &Arc<MemoryEngine>) -> Member {
        Member(StateMachine::open(Arc::clone(engine), Arc::new(NoObserver)).expect("a member starts"))
    }

    fn run_as(&mut self, caller: Caller, command: Command) -> Result<Reply, Refusal> {
        let envelope = Envelope { caller, ..Envelope::new(TENANT, 1, command.admitted()) };
        let outcomes = self.0.apply(vec![(self.0.applied_index() + 1, vec![envelope.encode()])]);
        outcomes.expect("no command is a fault").remove(0).remove(0).result
    }

    fn run(&mut self, command: impl Into<Command>) -> Option<Reply> {
        self.run_as(Caller::Cell, command.into()).ok()
    }

    /// Returns `None` if the file is refused.
    fn restore(&mut self, path: &Path, choices: &mut Choices<'_>) -> Option<Reply> {
        let file = FileHistory::open(path, KeySelection::default(), &mut |_, _| {}).ok()?;
        let (name, limits, labels) = ("acme".to_string(), TenantLimits::default(), Labels::new());
        self.run(ArrivalCommand::Begin {
            name,
            source: Bytes::new(),
            limits,
            labels,
            created_at_ms: 1,
            replaces: None,
        })?;
        for piece in file.pieces(Revision::default()) {
            for part in piece.ok()?.admitted() {
                self.run(ArrivalCommand::Write(part))?;
            }
        }
        let end = file.end(None).ok()?;
        self.run(LifeCommand::Prune { compact_revision: end.compact_revision, rows_max: choices.below(16).into() })?;
        self.run(opening(end, choices))?;
        self.run(Command::Tenant(TenantCommand::Serve))
    }
}

/// Returns the last command of a restore, or that of a move or a backup. Those bring a profile too,
/// and users that an earlier release has let in.
fn opening(mut end: HistoryEnd, choices: &mut Choices<'_>) -> Command {
    if choices.is_yes() {
        return ArrivalCommand::Open { end, relist: true }.into();
    }
    if let Some(auth) = &mut end.auth {
        auth.revision = auth.revision.max(choices.of(&EXTREMES).cast_unsigned());
    }
    let mut profile = Box::<Profile>::default();
    (profile.created_at_ms, profile.credentials_valid_from_ms) = (choices.of(&EXTREMES), choices.of(&EXTREMES));
    profile.labels.insert("tenure.dev/when-full".into(), choices.of(&["heal", "alarm"]).into());
    for limit in Limit::ALL {
        profile.limits.set(limit, Some(choices.of(&EXTREMES).cast_unsigned()));
    }
    match choices.below(3) {
        0 => ArrivalCommand::Await { end, profile }.into(),
        1 => LifeCommand::Open { end, profile, replaces_data: false }.into(),
        _ => LifeCommand::Undelete { end, profile }.into(),
    }
}

fn request(revision: i64, choices: &mut Choices<'_>) -> Command {
    let (key, id, name) = (choices.of(&KEYS), LeaseId(choices.of(&LEASES)), choices.of(&NAMES).to_string());
    let put = PutRequest::new(key, "v").with_lease(id);
    let range = KeyRange::From(Bytes::from_static(key));
    match choices.below(14) {
        0 => Command::Put(put),
        1 => Command::Put(PutRequest { ignore_value: true, ignore_lease: true, ..put }),
        2 => Command::DeleteRange(DeleteRangeRequest { range, prev_kv: true }),
        3 => {
            let read =
                RangeRequest { order: SortOrder::Descend, target: SortTarget::Version, ..RangeRequest::new(range) };
            Command::Txn(
                TxnRequest::when([Compare::value(key, "")]).then(TxnOp::Put(put)).otherwise(TxnOp::Range(read)),
            )
        }
        4 => Command::Compact { revision: choices.shortly_before(revision) },
        5 => Command::Reclaim { rows_max: choices.below(16).into() },
        6 => Command::LeaseGrant { id: LeaseId(choices.of(&LEASES[1..])), ttl_seconds: 60 },
        7 => Command::LeaseRevoke { id },
        8 => LifeCommand::Raise { by: u32::MAX }.into(),
        9 => Command::Auth(AuthCommand::AddRole { name }),
        10 => Command::Auth(AuthCommand::DeleteRole { name }),
        11 => Command::Auth(AuthCommand::AddUser { name, password: None }),
        12 => Command::Auth(AuthCommand::SetPassword { name, password: Bytes::new() }),
        _ => Command::Auth(if choices.is_yes() { AuthCommand::Enable } else { AuthCommand::Disable }),
    }
}

/// Reads as a list, a hash, a watch and a backup do.
fn read(reader: &TenantReader<MemoryEngine>, revision: i64) -> Result<(), ReadError> {
    let everything = KeyRange::From(Bytes::from_static(b"\0"));
    let mut pieces = Pieces::new(reader.history()?, Revision::default());
    while pieces.next_piece()?.is_some() {}
    pieces.end()?.encode();
    let page = RangeRequest { revision: Some(revision), limit: 1, ..RangeRequest::new(everything.clone()) };
    reader.range(&page, &mut |_: &[u8]| ControlFlow::Continue(()))?;
    reader.hash_kv(revision)?;
    let stream = reader.watch_stream(Arc::new(|| {}));
    stream.create(WatchSpec { prev_kv: true, ..WatchSpec::new(everything, revision) });
    Ok(stream.replay_step()?)
}

/// Returns false if the file is refused.
pub(crate) fn restore_and_use(path: &Path, choices: &mut Choices<'_>) -> bool {
    let engine = Arc::new(MemoryEngine::new());
    let mut member = Member::start(&engine);
    // A cell may be held at the cluster version before the newest.
    member.run(Command::RaiseRules { number: Rules::NEWEST.number() - choices.of(&[0, 1]), members: Vec::new() });
    let is_restored = member.restore(path, choices).is_some();
    while let Some(reader) = member.0.store().reader(TENANT).filter(|_| !choices.0.is_empty()) {
        let read = read(&reader, choices.shortly_before(reader.revision()).max(1));
        assert!(!matches!(read, Err(ReadError::Fault(_))), "{read:?}");
        let auth_revision = reader.auth().map_or(1, |auth| auth.revision);
        let caller = Caller::User { name: choices.of(&NAMES[..2]).to_string(), auth_revision };
        let result = member.run_as(caller, request(reader.revision(), choices));
        assert_ne!(result, Err(AuthRefusal::TooMany.into()), "the auth revision has room");
    }
    Member::start(&engine);
    is_restored
}
