//! Makes a tenant of an etcd's database file, or of a moment in a backup.

mod frames;
#[doc(hidden)]
pub mod plan;
#[doc(hidden)]
pub mod procedure;
pub mod undelete;
pub mod unpack;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use tenure_admin_api::limits::TENANT_LIMITS;
use tenure_admin_api::v1 as api;
use tenure_archive::{PastEnd, PastFacts};
use tenure_storage::{HistoryEnd, Limit, Profile, Revision};
use tenure_x509::files::certificates_of;

use super::backup::{CellClock, PastHistory, Until, is_damaged, is_same};
use super::error::TransferError;
use super::locate::{WantedPast, in_unowned_folders, locate};
use super::progress::{Progress, Reporter, Step, TransferNotice};
use super::writer::{HistoryWriter, NewTenant, WholeOpening, is_empty, unfinished};
use crate::cells::{CellsError, Reached};
use crate::fleet::hosted::suspend_by_hand;
use crate::fleet::life::{KnownState, Witnesses};
use crate::fleet::members::is_without_backup;
use crate::fleet::placement::has_left;
use crate::fleet::{CellClient, call, retry};
use crate::restore::FileHistory;
use crate::selection::KeySelection;

/// The steps of a restore. Only a file is checked.
pub const STEPS: [Step; 4] = [Step::Check, Step::Begin, Step::Write, Step::Open];

/// Damaged objects after which a restore gives up.
pub(super) const DAMAGES_MAX: usize = 4;

/// Opens a file for `tenant`, and checks all of it that can be checked before anything is written.
pub async fn check_file(
    path: &Path,
    selection: KeySelection,
    allow_unreadable_values: bool,
    tenant: &str,
    progress: &dyn Progress,
) -> Result<Arc<FileHistory>, TransferError> {
    let report = Reporter(progress, tenant);
    report.step(Step::Check).await;

    let path = path.to_path_buf();
    let checked = report.with_bytes(move |tell| {
        let history = FileHistory::open(&path, selection.clone(), tell)?;
        if !allow_unreadable_values && !selection.stripped().is_empty() {
            for piece in history.pieces(Revision::default()) {
                selection.check_values(&piece?.changes)?;
            }
        }
        Ok(Arc::new(history))
    });
    checked.await?
}

/// Restores a checked file, with the [`FileHistory::end`] that the caller chose. `keep_revisions`
/// is that of `FinishRestore`.
pub async fn from_file(
    cell: &mut CellClient,
    new: NewTenant,
    mut file: Arc<FileHistory>,
    end: &HistoryEnd,
    keep_revisions: bool,
    progress: &dyn Progress,
) -> Result<api::Tenant, TransferError> {
    let name = new.name.clone();
    let report = Reporter(progress, &name);
    let source = file.source();
    let earlier = unfinished(cell, &name, |other| other == source).await?;
    let mut writer = HistoryWriter::begin_in_place_of(cell, new, source, None, earlier, report).await?;

    report.step(Step::Write).await;
    report.bytes(0, file.info().bytes);
    writer.write(&mut file).await?;
    Ok(writer.open(end, keep_revisions).await?)
}

/// What a tenant out of a backup becomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comeback {
    /// Another tenant, or the data of the one that it replaces, whose settings stay. `raises` is
    /// for clients that may know higher revisions than the replaced tenant has.
    Data { raises: bool },
    /// Itself, with its UID and its settings. Limits and labels of the new tenant come first.
    Whole { raises: bool, replaces_data: bool },
    /// Itself as it was deleted, also with the credentials that counted then.
    Undeleted,
}

impl Comeback {
    /// Decides how a tenant comes back under its own name. `present` has that name now, and gives
    /// way to another tenant's data only if it is empty or with `replaces_other`.
    pub fn under_own_name(
        present: Option<&api::Tenant>,
        past: &PastHistory,
        keeps_revisions: bool,
        replaces_other: bool,
    ) -> Result<Self, TransferError> {
        Comeback::of_facts(present, &past.tenant, &past.facts, keeps_revisions, replaces_other)
    }

    fn of_facts(
        present: Option<&api::Tenant>,
        name: &str,
        facts: &PastFacts,
        keeps_revisions: bool,
        replaces_other: bool,
    ) -> Result<Self, TransferError> {
        let whole = Comeback::Whole { raises: !keeps_revisions, replaces_data: false };
        let Some(present) = present else { return Ok(whole) };

        if !is_same(present, facts) {
            if is_empty(present) && !facts.is_deleted {
                return Ok(whole);
            }
            if !replaces_other {
                return Err(TransferError::OtherUid(facts.newest.lineage(name).uid_text()));
            }
        }

        let is_behind = present.usage.as_ref().is_some_and(|usage| usage.revision < facts.newest_revision);
        Ok(Comeback::Data { raises: is_behind && !keeps_revisions })
    }
}

impl WholeOpening {
    fn of(comeback: Comeback) -> Self {
        match comeback {
            Comeback::Undeleted => WholeOpening::Undelete,
            Comeback::Whole { replaces_data: true, .. } => WholeOpening::ReplaceData,
            Comeback::Whole { .. } | Comeback::Data { .. } => WholeOpening::Plain,
        }
    }
}

/// Returns by UID the tenants of this name, or all, that came into one of the cells after a second
/// and have ended there. A backup that ends at that second lacks their last revocations.
#[deprecated(note = "a restore asks all cells and folders by itself")]
pub async fn ended_after(
    cells: Vec<Reached>,
    name: &str,
    seconds: i64,
) -> Result<BTreeMap<String, String>, CellsError> {
    let mut ended = BTreeMap::new();
    for mut cell in cells {
        let request = api::GetBackupRequest { tenant: name.to_string(), without_tenants: false };
        let all = match call!(cell.get_backup(request)) {
            Err(error) if is_without_backup(&error) => continue,
            backup => backup?.tenants.into_iter(),
        };
        let later = all.filter(|of| of.since_seconds > seconds && of.deleted_seconds != 0);
        ended.extend(later.filter_map(|of| Some((of.lineage?.uid, cell.cell.name.clone()))));
    }
    Ok(ended)
}

/// Finds a tenant in the backup of whichever cell served it then. `present` has its name now, and
/// is preferred to another tenant that had that name. A revision is only looked for in its past.
pub async fn past_in_fleet(
    cells: Vec<CellClient>,
    name: &str,
    until: Until,
    present: Option<&api::Tenant>,
) -> Result<PastHistory, TransferError> {
    locate(&cells, None, WantedPast { name, until, present }).await
}

/// Finds a tenant in the folders of lost cells that the store of `home` has, for a restore into
/// `home`. `fleet` tells which folders still have a cell. Returns `None` if no such folder has the
/// tenant.
///
/// # Errors
/// Why a folder with the tenant lacks the moment, or why a store or a folder cannot be read.
#[doc(hidden)]
pub async fn past_in_lost_cells(
    fleet: Vec<CellClient>,
    home: &CellClient,
    name: &str,
    until: Until,
) -> Result<Option<PastHistory>, TransferError> {
    let others = fleet.into_iter().filter(|cell| cell.cell != home.cell);
    let witnesses = Witnesses::of_cells([home.clone()].into_iter().chain(others));
    in_unowned_folders(&witnesses, WantedPast { name, until, present: None }).await
}

/// Returns the last states that any backup has of the tenant of a past.
#[doc(hidden)]
pub async fn last_states(fleet: Vec<CellClient>, past: &PastHistory) -> Result<Vec<KnownState>, TransferError> {
    let evidence = Witnesses::of_cells(fleet).ask::<TransferError>(Some(&past.tenant)).await?;
    let life = evidence.lives().into_iter().find(|life| life.uid == past.uid());
    Ok(life.map(|life| life.newest().candidates().to_vec()).unwrap_or_default())
}

/// Restores a tenant as it was. If an object turns out to be damaged, it takes another way to the
/// same moment, if the backup has one.
pub async fn from_backup(
    cell: &mut CellClient,
    new: NewTenant,
    past: &mut PastHistory,
    comeback: Comeback,
    progress: &dyn Progress,
) -> Result<api::Tenant, TransferError> {
    for _ in 1..DAMAGES_MAX {
        match attempt(cell, &new, past, comeback, Reporter(progress, &new.name)).await {
            Err(error) if is_damaged(&error) => past.find_again().await.map_err(|_| error)?,
            restored => return restored,
        }
    }
    attempt(cell, &new, past, comeback, Reporter(progress, &new.name)).await
}

async fn attempt(
    cell: &mut CellClient,
    new: &NewTenant,
    past: &mut PastHistory,
    comeback: Comeback,
    report: Reporter<'_>,
) -> Result<api::Tenant, TransferError> {
    let raises = !matches!(comeback, Comeback::Data { raises: false } | Comeback::Whole { raises: false, .. });
    let undeletes = comeback == Comeback::Undeleted;

    let present = if new.replace { retry!(cell, cell.tenant(&new.name).await)? } else { None };
    past.keeps_history = !raises && present.as_ref().is_none_or(is_empty);
    let replaces_record = present.as_ref().is_some_and(|present| has_left(present) && is_same(present, &past.facts));
    // The tenant's own revocations are no news, also those that the backup lacks.
    let own_valid_from_ms = present.filter(|of| is_same(of, &past.facts)).map_or(0, |of| of.credentials_valid_from_ms);

    let earlier = unfinished(cell, &new.name, |other| past.repeats(other)).await?;
    let mut writer = HistoryWriter::begin_in_place_of(cell, new.clone(), past.source(), None, earlier, report).await?;
    let mut end = past.write(&mut writer).await?;

    let cell = &mut *writer.cell;
    let mut facts = PastFacts {
        is_deleted: (past.facts.is_deleted || past.guards.has_ended) && !undeletes,
        newest_revision: past.facts.newest_revision.max(past.guards.revision),
        ..past.facts.clone()
    };
    // The folder of a moment before a move lacks what came later, and the guards have that.
    if past.guards.knows_end {
        facts.newest.transit = None;
    }

    let clock = match past.target_clock {
        Some(clock) => clock,
        None => CellClock::read(cell).await?,
    };
    past.guards.apply_to(&mut end.profile);
    let known_valid_from_ms = end.profile.credentials_valid_from_ms.max(own_valid_from_ms);
    facts.come_back(&mut end, raises, clock.now_ms());

    let opened = match comeback {
        Comeback::Data { .. } => writer.open(&end.end, false).await,
        Comeback::Whole { .. } | Comeback::Undeleted => {
            set_given_limits(&mut end.profile, &new.limits);
            let is_in_doubt = past.guards.lacks_end && !end.profile.trusted_ca.is_empty();
            if past.is_shut || is_in_doubt {
                suspend_by_hand(&mut end.profile);
            }
            end.profile.labels.extend(new.labels.clone());

            let namesake = match past.name_reused_ms {
                Some(reused_ms) => signing_ca(cell).await?.map(|ca| (reused_ms, ca)),
                None => None,
            };
            // A cell that opens a tenant as if it moved in refuses what it has signed for the name
            // so far. Its CA then counts as that of a former cell, until the namesake came.
            if let Some((reused_ms, ca)) = &namesake {
                end.profile = end.profile.moved_on(&new.name, (Some(ca.clone().into()), reused_ms - 1), &[]);
            }

            // Only a move replaces a forwarding record.
            let opened = if namesake.is_some() || replaces_record {
                writer.open_as_moved(on_new_timeline(end)).await
            } else {
                writer.open_whole(end, WholeOpening::of(comeback)).await
            };

            if let Ok(tenant) = &opened {
                if tenant.credentials_valid_from_ms > known_valid_from_ms {
                    report.notice(TransferNotice::NeedsCredentials(tenant.name.clone()));
                }
                if facts.newest.has_left() || is_in_doubt {
                    report.notice(TransferNotice::InDoubt(tenant.name.clone()));
                }
            }
            opened
        }
    };

    if opened.as_ref().is_err_and(|error| !error.is_retryable()) {
        writer.discard().await;
    }
    Ok(opened?)
}

/// Sets the limits that an administrator has given, and keeps the others.
fn set_given_limits(profile: &mut Profile, limits: &api::Limits) {
    for limit in Limit::ALL {
        let given = TENANT_LIMITS.iter().find(|of| of.name == limit.name()).and_then(|of| (of.get)(limits));
        profile.limits.set(limit, given.or(profile.limits.get(limit)));
    }
}

/// Returns the certificate of the CA with which a cell signs, if it has one.
async fn signing_ca(cell: &mut CellClient) -> Result<Option<Vec<u8>>, CellsError> {
    let status = retry!(cell.get_cell(api::GetCellRequest {}))?;
    let cas = certificates_of(&status.ca_pem).unwrap_or_default();
    Ok(cas.first().map(|ca| ca.to_vec()))
}

/// Forks a tenant that opens by the steps of a move, because a move keeps the timeline.
fn on_new_timeline(mut past: PastEnd) -> PastEnd {
    if let Some(lineage) = &mut past.profile.lineage {
        lineage.parent = std::mem::replace(&mut lineage.timeline, rand::random::<u64>().max(1));
    }
    past
}
