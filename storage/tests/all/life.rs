//! Who gets in after a cell has taken settings out of a backup.

use bytes::Bytes;
use tenure_storage::profile::PROTECTED_LABEL;
use tenure_storage::{
    Access, ArrivalCommand, AuthCommand, CellRecord, Command, HistoryEnd, IssuedCertificate, LeaseId, LifeCommand,
    Limit, OtherCell, Profile, Refusal, Reply, Rules, TenantCommand, TenantId, TenantLimits, TenantPhase,
};

use crate::cell::Cell;

const END: HistoryEnd = HistoryEnd { revision: 1, compact_revision: -1, auth: None };

impl Cell {
    fn with_timeline(timeline: u64) -> Cell {
        let (mut cell, folder) = (Cell::new(), timeline.to_string());
        let fork = LifeCommand::Fork { from: 0, timeline, folder, former_folders: Vec::new(), forks_tenants: false };
        cell.apply(TenantId(0), fork.into()).result.unwrap();
        cell
    }

    fn install_snapshot_of(&mut self, leader: &Cell) {
        let directory = tempfile::tempdir().unwrap();
        let copy = directory.path().join("copy");
        self.index = leader.machine.copier().write_to(&copy).unwrap();
        self.machine.install(&copy, self.index).unwrap();
    }

    pub(crate) fn profile(&self, tenant: TenantId) -> Profile {
        Profile::clone(&self.reader(tenant).profile())
    }

    fn trust(&mut self, tenant: TenantId, ca: &'static str) -> Profile {
        let certificates = vec![Bytes::from(ca)];
        self.apply(tenant, Command::Tenant(TenantCommand::SetTrustedCa { certificates })).result.unwrap();
        self.profile(tenant)
    }

    fn adopt(&mut self, profile: &Profile, are_later: bool) {
        let records = vec![CellRecord::Tenant("acme".to_string(), profile.clone().into())];
        self.apply(TenantId(0), LifeCommand::Adopt { records, are_later }.into()).result.unwrap();
    }

    fn adopt_record(&mut self, record: CellRecord) {
        self.apply(TenantId(0), LifeCommand::Adopt { records: vec![record], are_later: false }.into()).result.unwrap();
    }

    fn fork(&mut self, from: u64, timeline: u64, folder: &str) {
        let folder = folder.to_string();
        let fork = LifeCommand::Fork { from, timeline, folder, former_folders: Vec::new(), forks_tenants: true };
        self.apply(TenantId(0), fork.into()).result.unwrap();
    }

    fn begin(&mut self, replaces: Option<TenantId>) -> TenantId {
        let (name, (source, limits, labels)) = ("acme".to_string(), Default::default());
        let begin = ArrivalCommand::Begin { name, source, limits, labels, created_at_ms: 9_000, replaces };
        let Ok(Reply::Arrival { id, .. }) = self.apply(TenantId(0), Command::Arrival(begin)).result else { panic!() };
        id
    }

    fn restore(&mut self, profile: &Profile, replaces: Option<TenantId>) -> TenantId {
        let (id, profile) = (self.begin(replaces), profile.clone().into());
        self.apply(id, LifeCommand::Open { end: END, profile, replaces_data: true }.into()).result.unwrap();
        self.restart();
        id
    }

    fn leave(&mut self, tenant: TenantId) {
        for command in [TenantCommand::Pause { number: 1 }, TenantCommand::Leave { number: 1, to: cell_at("east") }] {
            self.apply(tenant, Command::Tenant(command)).result.unwrap();
        }
    }

    fn await_back(&mut self, profile: &Profile, record: TenantId) -> TenantId {
        let (id, profile) = (self.begin(Some(record)), profile.clone().into());
        self.arrive(id, ArrivalCommand::Await { end: END, profile }).unwrap().0
    }
}

fn cell_at(endpoint: &str) -> Box<OtherCell> {
    let (trusted_ca, certificate, key) = Default::default();
    Box::new(OtherCell { endpoints: vec![endpoint.to_string()], trusted_ca, certificate, key })
}

#[test]
fn the_ca_that_was_set_last_counts_in_whichever_order_the_profiles_come() {
    let mut lost = Cell::with_timeline(1);
    let id = lost.create("acme");
    let [first, second, third] = ["first", "second", "third"].map(|ca| lost.trust(id, ca));
    let mut cell = Cell::with_timeline(2);
    let mut id = None;
    // A replica of the bucket lags, catches up, and another one lags.
    for (restored, counts) in [(&first, "first"), (&second, "second"), (&first, "second")] {
        id = Some(cell.restore(restored, id));
        assert_eq!(cell.profile(id.unwrap()).trusted_ca, [counts]);
    }
    // The cell reads its lost future only after an operator has set another CA.
    cell.trust(id.unwrap(), "own");
    cell.adopt(&third, true);
    assert_eq!(cell.profile(id.unwrap()).trusted_ca, ["own"]);
}

#[test]
fn old_certificates_open_a_restored_tenant_unless_it_was_deleted_here() {
    let mut lost = Cell::with_timeline(1);
    let id = lost.create("acme");
    let (profile, mut cell) = (lost.profile(id), Cell::with_timeline(2));
    cell.adopt(&profile, false);
    let stand_in = cell.create("acme");
    assert!(cell.profile(stand_in).is_revoked(b"old", 0));
    let id = cell.restore(&profile, Some(stand_in));
    assert!(!cell.profile(id).is_revoked(b"old", 0));

    cell.apply(id, Command::Tenant(TenantCommand::Delete)).result.unwrap();
    let stand_in = cell.create("acme");
    let id = cell.restore(&profile, Some(stand_in));
    assert!(cell.profile(id).is_revoked(b"old", 0));
}

#[test]
fn a_protected_tenant_is_neither_deleted_nor_replaced() {
    let mut cell = Cell::with_timeline(1);
    let id = cell.create("acme");
    let arrival = cell.begin(Some(id));
    let protect = |value| {
        let labels = vec![(PROTECTED_LABEL.to_string(), value)];
        Command::Tenant(TenantCommand::Update { limits: Vec::new(), labels })
    };
    let open = Command::Arrival(ArrivalCommand::Open { end: END, relist: true });
    cell.apply(id, protect(Some(String::new()))).result.unwrap();
    assert_eq!(cell.apply(id, Command::Tenant(TenantCommand::Delete)).result, Err(Refusal::ReadOnly));
    assert_eq!(cell.apply(arrival, open.clone()).result, Err(Refusal::ReadOnly));
    cell.apply(id, protect(None)).result.unwrap();
    cell.apply(arrival, open).result.unwrap();
}

#[test]
fn only_the_last_tenant_of_a_name_is_undeleted_with_its_certificates() {
    let mut cell = Cell::with_timeline(1);
    let delete = |cell: &mut Cell, id| {
        let profile = cell.profile(id);
        cell.apply(id, Command::Tenant(TenantCommand::Delete)).result.unwrap();
        profile
    };
    let undelete = |cell: &mut Cell, profile: &Profile| {
        let id = cell.begin(None);
        cell.apply(id, LifeCommand::Undelete { end: END, profile: profile.clone().into() }.into()).result.unwrap();
        id
    };
    let id = cell.create("acme");
    let first = delete(&mut cell, id);
    let id = undelete(&mut cell, &first);
    assert!(!delete(&mut cell, id).is_revoked(b"old", 0));
    let id = cell.create("acme");
    delete(&mut cell, id);
    let id = undelete(&mut cell, &first);
    assert!(cell.profile(id).is_revoked(b"of the later one", 5_000));
}

#[test]
fn a_tenant_that_moves_back_keeps_what_version_0_1_revoked_in_the_old_cell() {
    let mut cell = Cell::with_first_rules();
    cell.apply(TenantId(0), Command::RaiseRules { number: 6, members: Vec::new() }).result.unwrap();
    let record = cell.create("acme");
    let in_the_east = cell.profile(record);
    cell.leave(record);
    let serial = TenantCommand::RevokeSerial { serial: Bytes::from("leaked"), ends_at_ms: 99_000, now_ms: 1 };
    for revocation in [serial, TenantCommand::RevokeBefore { valid_from_ms: 5_000 }] {
        cell.apply(record, Command::Tenant(revocation)).result.unwrap();
    }
    cell.raise_rules(Rules::NEWEST);
    let id = cell.await_back(&in_the_east, record);
    assert!(cell.profile(id).is_revoked(b"leaked", 6_000));
    assert_eq!(cell.profile(id).signed_from_ms(), 5_000);
}

#[test]
fn a_record_is_renewed_while_its_tenant_moves_back() {
    let mut cell = Cell::with_timeline(1);
    let record = cell.create("acme");
    let profile = cell.profile(record);
    cell.leave(record);
    let id = cell.await_back(&profile, record);
    cell.apply(id, LifeCommand::Forward { to: Some(cell_at("renewed")), drops_data: false }.into()).result.unwrap();
    assert_eq!((cell.profile(id).served_by(), cell.profile(id).has_left()), (Some(&*cell_at("renewed")), false));
}

#[test]
fn a_tenant_that_leaves_and_loses_its_data_in_one_batch_or_snapshot_is_known_to_be_elsewhere() {
    let mut cell = Cell::with_timeline(1);
    let (moved, deleted) = (cell.create("acme"), cell.create("globex"));
    let mut lagging = Cell::new();
    lagging.install_snapshot_of(&cell);
    let members = [&cell, &lagging].map(|member| [moved, deleted].map(|id| member.reader(id)));
    let commands = [
        Command::LeaseGrant { id: LeaseId(1), ttl_seconds: 60 },
        Command::Tenant(TenantCommand::Pause { number: 1 }),
        Command::Tenant(TenantCommand::Leave { number: 1, to: cell_at("east") }),
        LifeCommand::Forward { to: None, drops_data: true }.into(),
    ];
    cell.apply_all(moved, commands.clone());
    cell.apply(deleted, Command::Tenant(TenantCommand::Delete)).result.unwrap();
    let namesake = cell.create("globex");
    cell.apply_all(namesake, commands);
    lagging.install_snapshot_of(&cell);
    for readers in members {
        assert_eq!(readers.map(|reader| (reader.is_deleted(), reader.is_elsewhere())), [(true, true), (true, false)]);
    }
}

#[test]
fn members_compare_leases_users_and_the_profile_too() {
    let add_role = |name: &str| Command::Auth(AuthCommand::AddRole { name: name.to_string() });
    let pairs = [
        [60, 61].map(|ttl_seconds| Command::LeaseGrant { id: LeaseId(1), ttl_seconds }),
        ["a", "b"].map(add_role),
        [1_000, 2_000].map(|valid_from_ms| Command::Tenant(TenantCommand::RevokeBefore { valid_from_ms })),
    ];
    let compared = |command: &Command| {
        let (mut cell, mut rows) = (Cell::with_timeline(1), Vec::new());
        let id = cell.create("acme");
        cell.apply(id, command.clone()).result.unwrap();
        let mut take = |part: &[u8]| rows.extend_from_slice(part);
        assert!(cell.machine.store().view().rows(id, Default::default(), usize::MAX, &mut take).unwrap().is_none());
        rows
    };
    for [one, other] in &pairs {
        assert_eq!(compared(one), compared(one));
        assert_ne!(compared(one), compared(other), "{one:?}");
    }
}

// Each test below has the name of a rule in `apply/life.rs`, and the case in that rule's comment.

#[test]
fn begin_timeline() {
    let mut cell = Cell::new();
    cell.fork(0, 1, "first");
    cell.fork(1, 2, "west");
    cell.apply(TenantId(0), LifeCommand::Announce { first: 2, last: 2 }.into()).result.unwrap();
    cell.fork(2, 3, "forced");
    cell.fork(2, 4, "too late");

    let timeline = cell.machine.store().timeline();
    assert_eq!((timeline.id, timeline.folder.as_str()), (3, "forced"));
    assert_eq!(timeline.former_folders, ["west", "first"]);
    assert!(!timeline.has_objects);
}

#[test]
fn fork_tenants() {
    let mut cell = Cell::with_timeline(1);
    let (acme, moved) = (cell.create("acme"), cell.create("moved"));
    cell.leave(moved);
    cell.apply(TenantId(0), LifeCommand::Raise { by: 1 }.into()).result.unwrap();
    let (before, record) = (cell.profile(acme).lineage("acme"), cell.profile(moved));

    cell.fork(1, 2, "forced");
    let after = cell.profile(acme).lineage("acme");
    assert_ne!(after.timeline, before.timeline);
    assert_eq!((after.uid, after.parent, after.fork_revision), (before.uid, before.timeline, 2));
    assert_eq!(cell.profile(moved), record);
}

#[test]
fn raise_to_clock() {
    let (mut cell, now_ms) = (Cell::new(), 1_800_000_000_000);
    let tenants = ["globex", "acme"].map(|name| cell.create(name));
    let clock = tenure_storage::rise::clock_revision(now_ms);
    let known = [("globex".to_string(), 2 * clock), ("acme".to_string(), 77)].into();
    cell.apply(TenantId(0), LifeCommand::RaiseToClock { now_ms, known }.into()).result.unwrap();
    assert_eq!(tenants.map(|id| cell.reader(id).state().compact_revision), [3 * clock + 1_000_000_000, clock]);
}

#[test]
fn raise_revision() {
    let mut cell = Cell::with_timeline(1);
    let id = cell.create("acme");
    cell.apply(TenantId(0), LifeCommand::Raise { by: 100 }.into()).result.unwrap();

    let state = cell.reader(id).state();
    assert_eq!((state.revision, state.compact_revision), (101, 101));
}

#[test]
fn adopt_defaults() {
    let mut cell = Cell::with_timeline(1);
    let mut limits = TenantLimits::default();
    limits.set(Limit::Leases, Some(10));
    cell.adopt_record(CellRecord::Defaults(limits.clone()));

    limits.set(Limit::Leases, Some(20));
    limits.set(Limit::Watchers, Some(30));
    cell.adopt_record(CellRecord::Defaults(limits));
    let defaults = cell.machine.store().defaults();
    assert_eq!([Limit::Leases, Limit::Watchers].map(|limit| defaults.get(limit)), [Some(10), Some(30)]);
}

#[test]
fn adopt_access() {
    let mut cell = Cell::with_timeline(1);
    for (url, stays_shared) in [("https://east", false), ("https://west", true), ("https://north", false)] {
        let mut access = Access::default();
        access.client_urls = vec![url.to_string()];
        access.stays_shared = stays_shared;
        cell.adopt_record(CellRecord::Access(access));
    }

    let access = cell.machine.store().access();
    assert_eq!(access.client_urls, ["https://east"]);
    assert!(access.stays_shared);
}

#[test]
fn adopt_deleted_name() {
    let mut cell = Cell::with_timeline(1);
    let id = cell.create("acme");
    assert!(!cell.profile(id).is_revoked(b"old", 0));
    cell.adopt_record(CellRecord::Former("acme".to_string()));
    assert!(cell.profile(id).is_revoked(b"old", 0));
}

#[test]
fn adopt_settings() {
    // The timeline of the cell decides the UID of its acme.
    for (timeline, are_later, phase) in
        [(1, true, TenantPhase::Suspended), (1, false, TenantPhase::Active), (2, true, TenantPhase::Active)]
    {
        let mut lost = Cell::with_timeline(timeline);
        let id = lost.create("acme");
        let mut recorded = lost.profile(id);
        recorded.phase = TenantPhase::Suspended;
        recorded.revoke_before(5_000);

        let mut cell = Cell::with_timeline(1);
        let id = cell.create("acme");
        cell.adopt(&recorded, are_later);
        assert_eq!(cell.profile(id).phase, phase);
        assert!(cell.profile(id).is_revoked(b"old", 4_000));
    }
}

#[test]
fn adopt_absent_tenant() {
    let mut lost = Cell::with_timeline(1);
    let id = lost.create("acme");
    lost.leave(id);
    let record = lost.profile(id);

    let mut cell = Cell::with_timeline(2);
    cell.create("globex");
    cell.adopt(&record, false);
    let id = cell.machine.store().tenant_id("acme").unwrap();
    assert_eq!(cell.profile(id).served_by(), Some(&*cell_at("east")));

    cell.apply(id, Command::Tenant(TenantCommand::Delete)).result.unwrap();
    cell.adopt(&record, false);
    assert_eq!(cell.machine.store().tenant_id("acme"), None);
}

#[test]
fn with_later_guards() {
    let mut lost = Cell::with_timeline(1);
    let id = lost.create("acme");
    let recorded = lost.trust(id, "later");

    for (own_ca, counts) in [(None, "later"), (Some("own"), "own")] {
        let mut cell = Cell::with_timeline(1);
        let id = cell.create("acme");
        if let Some(ca) = own_ca {
            cell.trust(id, ca);
        }
        cell.adopt(&recorded, true);
        assert_eq!(cell.profile(id).trusted_ca, [counts]);
    }
}

#[test]
fn adopt_certificates() {
    let certificate = |serial: &'static str| IssuedCertificate {
        serial: Bytes::from(serial),
        user: String::new(),
        uri: String::new(),
        not_before_ms: 0,
        not_after_ms: 1,
    };
    let mut cell = Cell::with_timeline(1);
    for serials in [["2", "3"], ["1", "2"]] {
        cell.adopt_record(CellRecord::Issued("acme".to_string(), serials.map(certificate).into()));
    }
    assert_eq!(cell.machine.store().issued_certificates("acme").unwrap(), ["1", "2", "3"].map(certificate));
}
