//! The backup of a cell as restores see it: its folder and the former ones, in either format.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use tenure_storage::rise::raised_revision;
use tenure_storage::{CellRecord, Profile, Revision, TenantPhase, Transit, next_second_ms};
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::bug::PlantedBug;
use crate::error::ArchiveError;
use crate::location::BackupPlace;
use crate::source_name::SourceName;
use crate::v1::cell_archive::CellArchive;
use crate::v1::format::Entry;
use crate::v1::ledger::Ledger;
use crate::v2::head::FolderHead;
use crate::v2::messages::Listed;
use crate::v2::names::is_of_timeline;
use crate::v2::reach::Plan;
use crate::v2::replay::replay;
use crate::wanted::{NamedChanges, PastEnd, PastPart, PastParts, TimedParts, Until};

/// Time for which a listing serves further tenants. It is far below the hour for which objects stay
/// beside their pack.
const LISTING_LASTS: Duration = Duration::from_secs(10 * 60);

/// The newest state of one folder.
#[expect(clippy::large_enum_variant, reason = "each is in an `Arc` of its own")]
pub(crate) enum FolderState {
    First(CellArchive, Ledger),
    Second(Box<FolderHead>),
    Empty,
}

/// A cell's backup. Each folder is as it was when it was first needed. Cheap to clone.
#[derive(Clone)]
pub struct StoredBackup {
    pub(crate) place: BackupPlace,
    /// The cell's own folder, and then the former ones.
    pub(crate) folders: Arc<Vec<(String, OnceCell<Arc<FolderState>>)>>,
    /// The damaged objects that were known when it was named.
    damages: usize,
    named_at: Instant,
    /// Only the tenant with this id is found, also if a later one has its name.
    stay: Option<u32>,
}

impl AsRef<BackupPlace> for StoredBackup {
    fn as_ref(&self) -> &BackupPlace {
        &self.place
    }
}

/// The seconds that a folder has. Each is 0 if it is not known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FolderSpan {
    pub since: i64,
    pub restorable_until: i64,
    /// The last second of which the folder has an object. It is later if objects are missing.
    pub written_until: i64,
}

/// A tenant that can be restored as it was asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PastFacts {
    /// Tells this history from all others, so that an interrupted restore continues only itself.
    pub source: String,
    /// The newest settings that the backup has of the tenant's UID, with its lineage.
    pub newest: Profile,
    /// The highest revision that the backup has of that UID.
    pub newest_revision: i64,
    pub is_deleted: bool,
    /// The second as of which it comes back; 0 if a revision was asked for.
    pub seconds: i64,
    /// The backup knows of later changes.
    pub is_older: bool,
}

impl PastFacts {
    /// Prepares the end of a history for a tenant that comes back under its own name. With `raises`
    /// its clients have to read everything again, whichever revision they have seen.
    pub fn come_back(&self, past: &mut PastEnd, raises: bool, now_ms: i64) {
        if raises {
            let raised = raised_revision(past.end.revision.max(self.newest_revision), now_ms);
            past.end.revision = raised;
            past.end.compact_revision = raised;
        }

        // Neither its own certificates open it, nor those of a later tenant of its name. If it has
        // moved, this backup lacks what was revoked afterwards.
        if self.is_deleted || self.newest.has_left() {
            past.profile.revoke_before(next_second_ms(now_ms));
        }

        // It may have been suspended since, or its CA replaced, which can sign new certificates.
        if self.newest.has_left() {
            past.profile.phase = TenantPhase::Suspended;
        }
    }
}

/// The same, and where its history is.
#[derive(Clone)]
pub struct FoundTenant {
    pub facts: PastFacts,
    name: String,
    state: Arc<FolderState>,
    history: Located,
    /// The end of the history has the newest settings, and the facts only those of its copy.
    ends_with_newest: bool,
}

#[derive(Clone)]
enum Located {
    First { entry: Entry, until: Until, is_newest: bool },
    Second(Plan),
}

impl FolderState {
    async fn read(place: &BackupPlace, name: &str) -> Result<Self, ArchiveError> {
        if is_of_timeline(name) {
            let head = FolderHead::read(&place.folder(name), &["changes"]).await?;
            return Ok(head.map_or(Self::Empty, |head| Self::Second(head.into())));
        }

        let archive = CellArchive::of_place(place, name);
        match archive.about().await {
            // A lifecycle rule may have taken that object alone.
            Ok(_) | Err(ArchiveError::NoCell(_)) => {}
            Err(error) => return Err(error),
        }

        let ledger = archive.ledger().await?;
        Ok(if ledger.newest.is_none() { Self::Empty } else { Self::First(archive, ledger) })
    }

    pub(crate) fn until_seconds(&self) -> Option<i64> {
        match self {
            Self::First(_, ledger) => Some(ledger.until_seconds),
            Self::Second(head) => Some(head.last.until),
            Self::Empty => None,
        }
    }

    /// Returns the first second that a folder of format 2 has.
    pub(crate) fn since_seconds(&self) -> Option<i64> {
        let Self::Second(head) = self else { return None };
        head.chain.links().next().map(|first| first.era)
    }

    /// Returns each tenant's name, and from when until when it was there.
    pub(crate) fn stays(&self) -> Vec<(&str, i64, i64)> {
        match self {
            Self::First(_, ledger) => {
                ledger.tenants.values().map(|of| (&of.name[..], of.since_seconds, of.gone_seconds)).collect()
            }
            Self::Second(head) => {
                head.tenants.values().map(|of| (&of.name[..], of.since_seconds, of.gone_seconds)).collect()
            }
            Self::Empty => Vec::new(),
        }
    }
}

impl StoredBackup {
    /// Names the backup of a cell that knows its former folders. Reads nothing yet.
    pub fn new(archive: &impl AsRef<BackupPlace>, folder: &str, former: &[String]) -> Self {
        let names = [folder.to_string()].into_iter().chain(former.iter().cloned());
        StoredBackup {
            place: archive.as_ref().clone(),
            folders: Arc::new(names.map(|name| (name, OnceCell::new())).collect()),
            damages: archive.as_ref().damages.lock().len(),
            named_at: Instant::now(),
            stay: None,
        }
    }

    /// Opens the backup in a folder, which names the former ones.
    ///
    /// # Errors
    /// [`ArchiveError::NoCell`], [`ArchiveError::OtherKey`], [`ArchiveError::Store`].
    pub async fn open(archive: &impl AsRef<BackupPlace>, folder: &str) -> Result<Self, ArchiveError> {
        let state = FolderState::read(archive.as_ref(), folder).await?;
        let backup = match &state {
            FolderState::First(..) => StoredBackup::new(archive, folder, &[]),
            FolderState::Second(head) => StoredBackup::new(archive, folder, &head.catalog.former_folders),
            FolderState::Empty => return Err(ArchiveError::NoCell(folder.to_string())),
        };

        let _ = backup.folders[0].1.set(Arc::new(state));
        Ok(backup)
    }

    /// Returns the same backup, as it is from now on. It leaves out what was found damaged.
    pub fn again(&self) -> Self {
        StoredBackup { stay: self.stay, ..StoredBackup::new(&self.place, self.name(), &self.former_folders()) }
    }

    /// Returns the backup of one stay: the tenant with this id in this folder, which has format 2.
    #[doc(hidden)]
    pub fn of_stay(archive: &impl AsRef<BackupPlace>, folder: &str, id: u32) -> Self {
        StoredBackup { stay: Some(id), ..StoredBackup::new(archive, folder, &[]) }
    }

    /// Returns false once a damaged object was found, which [`StoredBackup::again`] leaves out. It
    /// also does after ten minutes, because a running cell replaces the listed objects by packs.
    pub fn is_current(&self) -> bool {
        self.damages == self.place.damages.lock().len() && self.named_at.elapsed() < LISTING_LASTS
    }

    pub fn name(&self) -> &str {
        &self.folders[0].0
    }

    pub fn former_folders(&self) -> Vec<String> {
        self.folders[1..].iter().map(|(name, _)| name.clone()).collect()
    }

    /// Returns the folders in the same place that are neither this cell's nor its former ones.
    ///
    /// # Errors
    /// [`ArchiveError::Store`].
    pub async fn other_folders(&self) -> Result<Vec<String>, ArchiveError> {
        let mut all = self.place.folders().await?;
        all.retain(|folder| self.folders.iter().all(|(own, _)| own != folder));
        Ok(all)
    }

    pub(crate) async fn state(&self, at: usize) -> Result<Arc<FolderState>, ArchiveError> {
        let (name, state) = &self.folders[at];
        let read = async || match FolderState::read(&self.place, name).await {
            // Its key was retired.
            Err(ArchiveError::OtherKey) if at > 0 => Ok(Arc::new(FolderState::Empty)),
            read => read.map(Arc::new),
        };
        state.get_or_try_init(read).await.cloned()
    }

    /// Returns how far the cell's own folder reaches.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub async fn span(&self) -> Result<FolderSpan, ArchiveError> {
        let state = self.state(0).await?;
        let restorable_until = state.until_seconds().unwrap_or(0);
        let written_until =
            if let FolderState::Second(head) = &*state { head.written_until() } else { restorable_until };
        Ok(FolderSpan { since: state.since_seconds().unwrap_or(0), restorable_until, written_until })
    }

    /// Returns the fields of [`StoredBackup::span`] in their order.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub async fn seconds(&self) -> Result<[i64; 3], ArchiveError> {
        self.span().await.map(|span| [span.since, span.restorable_until, span.written_until])
    }

    /// Returns the ids of the keys in the key file. The first key seals.
    pub fn key_ids(&self) -> Vec<u32> {
        self.place.keys.ids().collect()
    }

    /// Returns whether the objects after the last whole second may have a tenant's settings or the
    /// cell's own state. An earlier moment needs those too, because they say who is shut out.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub async fn may_lack_settings(&self) -> Result<bool, ArchiveError> {
        Ok(matches!(&*self.state(0).await?, FolderState::Second(head) if head.may_lack_settings()))
    }

    /// Internal. Fails if [`StoredBackup::records`] lacks names of deleted tenants.
    ///
    /// # Errors
    /// [`ArchiveError::Damaged`] then.
    #[doc(hidden)]
    pub async fn require_deleted_names(&self) -> Result<(), ArchiveError> {
        if let FolderState::Second(head) = &*self.state(0).await? { head.require_names() } else { Ok(()) }
    }

    /// Returns the names of the tenants that the cell served at a second, or at the backup's end.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub async fn tenants(&self, seconds: Option<i64>) -> Result<BTreeSet<String>, ArchiveError> {
        for at in 0..self.folders.len() {
            let state = self.state(at).await?;
            let present = state.stays().into_iter().filter(|(_, since, gone)| is_there_at(seconds, *since, *gone));
            let names: BTreeSet<String> = present.map(|(name, ..)| name.to_string()).collect();
            if !names.is_empty() {
                return Ok(names);
            }
        }
        Ok(BTreeSet::new())
    }

    /// Returns the cell's own state at the backup's end, and its folders.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub async fn records(&self) -> Result<Vec<CellRecord>, ArchiveError> {
        let mut records = match &*self.state(0).await? {
            FolderState::Second(head) => head.records()?,
            // Format 1 has no more of the cell than the names of its deleted tenants.
            state @ (FolderState::First(..) | FolderState::Empty) => {
                let mut is_gone = BTreeMap::new();
                for (name, _, gone) in state.stays() {
                    *is_gone.entry(name).or_insert(true) &= gone != 0;
                }

                let deleted = is_gone.into_iter().filter(|(_, is_gone)| *is_gone);
                deleted.map(|(name, _)| CellRecord::Former(name.to_string())).collect()
            }
        };

        records.extend(self.folders.iter().map(|(name, _)| CellRecord::Folder(name.clone())));
        Ok(records)
    }

    /// Returns the changes since a second, of all tenants or of those with this name. It reads
    /// whatever the cell's own folder has, so gaps are passed over.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub async fn activity(&self, name: Option<&str>, seconds: i64) -> Result<NamedChanges, ArchiveError> {
        match &*self.state(0).await? {
            FolderState::Second(head) => head.activity(name, seconds).await,
            FolderState::First(..) | FolderState::Empty => Ok(futures::stream::empty().boxed()),
        }
    }

    /// Finds the tenant that had this name at a moment.
    ///
    /// # Errors
    /// [`ArchiveError`], which says what the backup has instead.
    pub async fn find(&self, name: &str, until: Until) -> Result<FoundTenant, ArchiveError> {
        let mut backup = self.clone();
        // Each attempt that meets a damaged object lets the next one leave it out.
        for _ in 0..8 {
            let known = self.place.damages.lock().len();
            match backup.find_once(name, until).await {
                Err(ArchiveError::Damaged(place))
                    if self.place.damages.lock().len() != known || place.starts_with("changes/") =>
                {
                    backup = self.again()
                }
                found => return found,
            }
        }

        backup.find_once(name, until).await
    }

    async fn find_once(&self, name: &str, until: Until) -> Result<FoundTenant, ArchiveError> {
        let mut refusal = None;
        let mut before = i64::MAX;
        let mut uid = None;

        for at in 0..self.folders.len() {
            let state = self.state(at).await?;
            let found = match &*state {
                FolderState::First(archive, ledger) => find_first(archive, ledger, name, until).await,
                // What a former timeline has after the fork is not this cell's past.
                FolderState::Second(_) if matches!(until, Until::Seconds(seconds) if seconds >= before) => continue,
                FolderState::Second(head) => find_second(head, name, self.stay, until, &mut uid).await,
                FolderState::Empty => continue,
            };
            before = before.min(state.since_seconds().unwrap_or(i64::MAX));

            let is_other = |(facts, _): &Match| uid.is_some_and(|uid| uid != facts.newest.lineage(name).uid);
            match found {
                Ok(found) if is_other(&found) => {}
                Ok((mut facts, history)) => {
                    facts.is_older |= at > 0 && refusal.is_some();
                    let ends_with_newest = matches!(history, Located::First { is_newest: true, .. });
                    let mut found = FoundTenant { facts, name: name.to_string(), state, history, ends_with_newest };
                    for later in (0..=at).rev() {
                        found.learn_from(&*self.state(later).await?)?;
                    }
                    return Ok(found);
                }
                Err(error @ ArchiveError::Store(_)) => return Err(error),
                Err(ArchiveError::Damaged(place)) if place.starts_with("changes/") => {
                    return Err(ArchiveError::Damaged(place));
                }
                Err(ArchiveError::NoTenant(_)) => {}
                // A former folder knows better what the oldest moment is.
                Err(error @ ArchiveError::TooOld { .. }) if matches!(refusal, Some(ArchiveError::TooOld { .. })) => {
                    refusal = Some(error)
                }
                Err(ArchiveError::TooNew(last)) if matches!(refusal, Some(ArchiveError::TooOld { .. })) => {
                    refusal = refusal.map(|of| {
                        if let ArchiveError::TooOld { oldest, .. } = of { ArchiveError::Gap(last, oldest) } else { of }
                    });
                }
                Err(error) => refusal = refusal.or(Some(error)),
            }
        }

        Err(refusal.unwrap_or_else(|| ArchiveError::NoTenant(name.to_string())))
    }
}

/// Returns whether a stay had begun and not ended at a second, or else at the backup's end.
fn is_there_at(seconds: Option<i64>, since_seconds: i64, gone_seconds: i64) -> bool {
    let is_open = gone_seconds == 0;
    let Some(seconds) = seconds else { return is_open };
    since_seconds <= seconds && (is_open || seconds < gone_seconds)
}

type Match = (PastFacts, Located);

async fn find_first(archive: &CellArchive, ledger: &Ledger, name: &str, until: Until) -> Result<Match, ArchiveError> {
    let (entry, until) = archive.resolve(ledger, name, until).await?;
    let mut newest = archive.profile_of(&entry).await?;

    // A restore in place gave the same tenant another id.
    let of_name = ledger.named(name, None).unwrap_or(&entry);
    let later = match archive.profile_of(of_name).await {
        Ok(later) => Some(later).filter(|later| later.created_at_ms == newest.created_at_ms),
        // The earlier settings may lack revocations.
        Err(error @ ArchiveError::Store(_)) => return Err(error),
        // It is shredded, or has no whole copy.
        Err(_) => None,
    };
    let last = if later.is_some() { of_name } else { &entry };
    newest = later.unwrap_or(newest);

    let seconds = if let Until::Seconds(seconds) = until { seconds } else { 0 };
    let is_newest = last.id == entry.id && (until == Until::Newest || seconds == ledger.until_seconds);
    if !is_newest {
        let read = async {
            let mut past = archive.past(last, Until::Newest, Revision { main: i64::MAX, sub: 0 }).await?;
            while past.next_piece().await?.is_some() {}
            past.end()
        };
        match read.await {
            Ok(end) => newest = end.profile,
            Err(error @ ArchiveError::Store(_)) => return Err(error),
            // A later object that is damaged does not cost this moment.
            Err(_) => {}
        }
    }

    let at = if until == Until::Newest { Until::Seconds(ledger.until_seconds) } else { until };
    let facts = PastFacts {
        // Version 0.1.0 named a history in this way, and may have begun it.
        source: SourceName { folder: archive.name(), tenant: name, copy: None, until: at }.to_string(),
        newest: Profile::with_lineage(newest, name),
        newest_revision: last.revision,
        is_deleted: last.gone_seconds != 0,
        seconds: if until == Until::Newest { ledger.until_seconds } else { seconds },
        is_older: false,
    };
    Ok((facts, Located::First { entry: entry.clone(), until, is_newest }))
}

async fn find_second(
    head: &FolderHead,
    name: &str,
    stay: Option<u32>,
    until: Until,
    wanted_uid: &mut Option<u128>,
) -> Result<Match, ArchiveError> {
    let mut refusal = None;
    let mut is_explained = false;

    // Ids ascend in time.
    let stays: Vec<&Listed> = head.named(name).rev().filter(|tenant| stay.is_none_or(|id| id == tenant.id)).collect();
    for tenant in stays {
        // Another tenant of this name had the same revisions, with other content.
        let uid = head.profile(tenant)?.lineage(name).uid;
        if matches!(until, Until::Revision(_)) && *wanted_uid.get_or_insert(uid) != uid {
            continue;
        }
        if head.succeeded_at(tenant).map(Until::Seconds) == Some(until) {
            continue;
        }

        let copies = head.folder.list(&[&format!("copies/{:08x}", tenant.id), "changes/damaged"]).await?;
        let planned = match head.folder.salt(tenant.id).await? {
            // Users and leases change without a revision, so the last one means the tenant's end.
            Some(salt) if tenant.is_gone() && until == Until::Revision(tenant.revision) => {
                match head.plan(tenant, &copies, Until::Newest, &salt).await {
                    Ok(plan) if plan.is_newest => Ok(plan),
                    Err(error @ ArchiveError::Store(_)) => Err(error),
                    Ok(_) | Err(_) => head.plan(tenant, &copies, until, &salt).await,
                }
            }
            Some(salt) => head.plan(tenant, &copies, until, &salt).await,
            None => Err(ArchiveError::Shredded(name.to_string())),
        };

        match (planned, until) {
            (Ok(plan), _) => {
                let profile = Profile::with_lineage(head.profile(tenant)?, name);
                let at = plan.revision.map_or(Until::Seconds(plan.seconds), Until::Revision);
                let uid = format!("{uid:032x}");
                let copy = Some((tenant.id, plan.copy.name.number));
                let source = SourceName { folder: &head.folder.name, tenant: &uid, copy, until: at }.to_string();

                let facts = PastFacts {
                    source,
                    newest: profile,
                    seconds: plan.seconds,
                    is_older: !plan.is_newest,
                    ..PastFacts::default()
                };
                return Ok((facts, Located::Second(plan)));
            }
            (Err(error @ (ArchiveError::NoRevision(_) | ArchiveError::Shredded(_))), Until::Revision(_)) => {
                refusal = refusal.or(Some(error))
            }
            (Err(error @ ArchiveError::Store(_)), _) => return Err(error),
            (Err(ArchiveError::Damaged(place)), _) if place.starts_with("changes/") => {
                return Err(ArchiveError::Damaged(place));
            }
            // An earlier tenant of this name may have been there, or the clock was set back since.
            (Err(_), Until::Seconds(_)) if is_explained => {}
            (Err(error), Until::Seconds(seconds)) => {
                is_explained = seconds >= tenant.since_seconds;
                refusal = Some(match (error, refusal) {
                    (ArchiveError::TooNew(gone), Some(ArchiveError::TooOld { oldest, .. })) => {
                        ArchiveError::Gap(gone, oldest)
                    }
                    (error, _) => error,
                });
            }
            (Err(error), _) => return Err(error),
        }
    }

    Err(refusal.unwrap_or_else(|| ArchiveError::NoTenant(name.to_string())))
}

impl FoundTenant {
    /// Takes over the newest that a folder has of the same tenant.
    fn learn_from(&mut self, state: &FolderState) -> Result<(), ArchiveError> {
        let FolderState::Second(head) = state else { return Ok(()) };
        let facts = &mut self.facts;
        let name = &self.name;

        // A tenant that was deleted leaves only its name once its moments have expired.
        facts.is_deleted |=
            head.catalog.has_forgotten && (head.may_have_deleted(name) || head.named(name).next().is_some());

        for tenant in head.named(name) {
            let mut later = Profile::with_lineage(head.profile(tenant)?, name);
            if later.lineage(name).uid == facts.newest.lineage(name).uid {
                later.add_revocations(&facts.newest);
                facts.is_deleted = tenant.is_gone() && !later.has_left();
                facts.newest_revision = facts.newest_revision.max(tenant.revision);
                facts.newest = later;
                self.ends_with_newest = false;
            }
        }
        Ok(())
    }

    /// Returns the changes between this state and a later one. It reads the tenant's copy only for
    /// a revision that nothing else has. `None`: it is in format 1, which has no such way.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub async fn changes_until(&self, until: Until) -> Result<Option<TimedParts>, ArchiveError> {
        let (FolderState::Second(head), Located::Second(plan)) = (&*self.state, &self.history) else { return Ok(None) };
        let salt = head.folder.salt(plan.copy.name.tenant).await?;
        let salt = salt.ok_or_else(|| ArchiveError::Shredded(self.name.clone()))?;
        head.changes(salt, plan, until).await.map(Some)
    }

    /// Returns the history after the change at `after`. Its end has the tenant's settings of then,
    /// but lets nobody in who was shut out later. Without `keeps_history` it may be compacted.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub async fn read(&self, after: Revision, keeps_history: bool) -> Result<PastParts, ArchiveError> {
        let parts = match (&*self.state, &self.history) {
            (FolderState::First(archive, _), Located::First { entry, until, .. }) => {
                archive.past(entry, *until, after).await?.into_parts()
            }
            (FolderState::Second(head), Located::Second(plan)) => {
                let salt = head.folder.salt(plan.copy.name.tenant).await?;
                let salt = salt.ok_or_else(|| ArchiveError::Shredded(self.name.clone()))?;
                replay(&head.folder, salt, plan.clone(), after, keeps_history)
            }
            _ => unreachable!("a history is located in the format of its folder"),
        };

        let facts = self.facts.clone();
        let name = self.name.clone();
        let ends_with_newest = self.ends_with_newest;
        let has_one_uid = matches!(self.history, Located::Second(_));
        let guarded = parts.map(move |part| {
            let mut part = part?;
            if let PastPart::End(past) = &mut part {
                // A cell that went back in time while it saw an empty store gave the id out again.
                if has_one_uid && past.profile.lineage(&name).uid != facts.newest.lineage(&name).uid {
                    return Err(ArchiveError::NoTenant(name.clone()));
                }

                mark_as_restored(past, &facts, &name);
                if !ends_with_newest && !PlantedBug::GuardsOfThen.is_planted() {
                    past.profile.take_guards(&facts.newest);
                }
            }
            Ok(part)
        });
        Ok(guarded.boxed())
    }
}

/// Records in a history's lineage where it branches off. It also ends the move that the tenant was
/// in then, unless it is a copy that the newest settings still await.
fn mark_as_restored(past: &mut PastEnd, facts: &PastFacts, name: &str) {
    let mut lineage = facts.newest.lineage(name);
    lineage.restored_seconds = facts.seconds;
    lineage.timeline = past.profile.lineage(name).timeline;
    lineage.fork_revision = past.end.revision;
    past.profile.lineage = Some(lineage);

    let was_awaited = matches!(past.profile.transit, Some(Transit::Awaited { .. }));
    let is_awaited = matches!(facts.newest.transit, Some(Transit::Awaited { .. }));
    if !(was_awaited && is_awaited) {
        past.profile.transit = None;
    }
}
