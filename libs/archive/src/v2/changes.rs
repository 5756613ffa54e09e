//! The changes between two moments, each with its second. They cost what has changed, because only
//! sections are read.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tenure_storage::{Piece, Revision};

use super::folder::{Folder, Salt, TOGETHER, offload, open};
use super::head::FolderHead;
use super::messages::{Listed, Segment};
use super::names::ChainLink;
use super::reach::{Plan, RowPlace};
use super::replay::{Sealed, SealedSegments, segments};
use crate::error::ArchiveError;
use crate::wanted::{ChangesEnd, NamedChanges, TimedChanges, TimedPart, TimedParts, Until};

/// Objects that are read ahead for all tenants, and the bytes of one that is read as a whole.
const OBJECTS_AHEAD: usize = 4;
const WHOLE_BYTES: u64 = 8 << 20;

/// Each tenant's name and salt, by its id.
type SaltedTenants = HashMap<u32, (String, Salt)>;

/// Segments of several tenants, each with its tenant's id and name.
type NamedSegments = BoxStream<'static, Result<(u32, String, Sealed), ArchiveError>>;

/// Gives the changes of one tenant the seconds of their marks.
struct Dater {
    until: Until,
    /// Changes up to this revision are before the wanted ones.
    from_revision: i64,
    /// The revision of the last wanted mark.
    revision: i64,
    is_cut: bool,
    /// Revisions and seconds of the marks whose changes are still to come.
    marks: VecDeque<(i64, i64)>,
    taken: Revision,
}

impl Dater {
    fn new(from_revision: i64, revision: i64, until: Until) -> Self {
        Dater { until, from_revision, revision, is_cut: false, marks: VecDeque::new(), taken: Revision::default() }
    }

    fn last_revision(&self) -> i64 {
        if let Until::Revision(revision) = self.until { revision.min(self.revision) } else { self.revision }
    }

    /// Marks up to the segment's `until_seconds` are before the wanted ones. Returns `None` if the
    /// content is damaged.
    fn take(&mut self, sealed: &Sealed) -> Option<TimedChanges> {
        let segment: Segment = open(&sealed.key, &sealed.label, &sealed.content)?;

        if let Some(before) = sealed.until_seconds {
            for mark in &segment.marks {
                self.is_cut |= matches!(self.until, Until::Seconds(until) if mark.seconds > until);
                if mark.seconds <= before {
                    self.from_revision = mark.revision;
                    self.revision = mark.revision;
                } else if !self.is_cut && mark.revision > self.revision {
                    self.revision = mark.revision;
                    // A mark has the state at the beginning of its second.
                    self.marks.push_back((mark.revision, mark.seconds - 1));
                }
            }
        }

        let wanted = self.from_revision + 1..=self.last_revision();
        let mut timed = Vec::new();
        for piece in &segment.pieces {
            for change in Piece::decode(piece).ok()?.changes {
                if wanted.contains(&change.at.main) && change.at > self.taken {
                    self.taken = change.at;
                    let passed = self.marks.partition_point(|(revision, _)| *revision < change.at.main);
                    self.marks.drain(..passed);
                    let seconds = self.marks.front().map_or(0, |(_, seconds)| *seconds);
                    timed.push((seconds, change));
                }
            }
        }
        Some(timed)
    }

    /// Says which changes were read. The sections end at `reached_seconds`.
    fn end(&self, reached_seconds: i64, goes_on_in: Option<(String, u32)>) -> ChangesEnd {
        let revision = self.last_revision();
        let cut_seconds = match self.until {
            Until::Newest => Some(reached_seconds),
            Until::Seconds(seconds) => Some(reached_seconds.min(seconds)),
            Until::Revision(wanted) if revision < wanted => Some(reached_seconds),
            Until::Revision(_) => None,
        };
        ChangesEnd { from_revision: self.from_revision, revision, cut_seconds, goes_on_in }
    }

    async fn read(
        mut self,
        folder: &Folder,
        tenant: u32,
        sealed: Sealed,
    ) -> Result<(TimedChanges, Self), ArchiveError> {
        let place = sealed.place.clone();
        let damaged_tenant = if sealed.until_seconds.is_some() { tenant } else { 0 };
        let (timed, dater) = offload(sealed.content.len(), move || (self.take(&sealed), self)).await;
        Ok((timed.ok_or_else(|| folder.damaged(place, damaged_tenant))?, dater))
    }
}

/// What is left of one tenant's changes.
struct UnreadParts {
    folder: Folder,
    tenant: u32,
    all: SealedSegments,
    dater: Dater,
    reached_seconds: i64,
    goes_on_in: Option<(String, u32)>,
}

/// Returns the next part, and what is left after it. Nothing is left after the end.
async fn next_part(rest: Option<UnreadParts>) -> Result<Option<(TimedPart, Option<UnreadParts>)>, ArchiveError> {
    let Some(mut rest) = rest else { return Ok(None) };
    let Some(sealed) = rest.all.try_next().await? else {
        let end = rest.dater.end(rest.reached_seconds, rest.goes_on_in);
        return Ok(Some((TimedPart::End(end), None)));
    };

    let (timed, dater) = rest.dater.read(&rest.folder, rest.tenant, sealed).await?;
    rest.dater = dater;
    Ok(Some((TimedPart::Changes(timed), Some(rest))))
}

/// What is left of the changes of several tenants.
struct UnreadActivity {
    folder: Folder,
    all: NamedSegments,
    daters: HashMap<u32, Dater>,
}

impl UnreadActivity {
    async fn next(mut self) -> Result<Option<((String, TimedChanges), Self)>, ArchiveError> {
        let Some((id, name, sealed)) = self.all.try_next().await? else { return Ok(None) };

        let dater = self.daters.remove(&id).unwrap_or_else(|| Dater::new(0, 0, Until::Newest));
        let (timed, dater) = dater.read(&self.folder, id, sealed).await?;
        self.daters.insert(id, dater);
        Ok(Some(((name, timed), self)))
    }
}

/// Reads the salts of these tenants, and leaves out a tenant that has none.
async fn with_salts(folder: &Folder, tenants: Vec<(u32, String)>) -> Result<SaltedTenants, ArchiveError> {
    let ids: Vec<u32> = tenants.iter().map(|(id, _)| *id).collect();
    let salts: Vec<Option<Salt>> = stream::iter(ids).map(|id| folder.salt(id)).buffered(TOGETHER).try_collect().await?;

    let mut salted = SaltedTenants::new();
    for ((id, name), salt) in tenants.into_iter().zip(salts) {
        if let Some(salt) = salt {
            salted.insert(id, (name, salt));
        }
    }
    Ok(salted)
}

/// Returns the segments that one object has of these tenants, for their changes after `seconds`.
async fn segments_of_object(
    folder: Folder,
    link: ChainLink,
    whole_bytes: u64,
    tenants: Arc<SaltedTenants>,
    seconds: i64,
) -> Result<NamedSegments, ArchiveError> {
    let opened = folder.open(link, whole_bytes).await?;

    let mut of_rows = Vec::new();
    for (row, range) in opened.rows() {
        let id = row.tenant;
        let Some((name, salt)) = tenants.get(&id).cloned() else { continue };

        let read = opened.slice(&range);
        let place = RowPlace { link, range, checksum: row.checksum, read, until_seconds: seconds };
        let sections = segments(&folder, (id, salt), (Vec::new(), 0), vec![place]);
        of_rows.push(sections.map_ok(move |sealed| (id, name.clone(), sealed)));
    }
    Ok(stream::iter(of_rows).flatten().boxed())
}

impl FolderHead {
    /// Returns the changes after the state that a plan restores. A second at their end is found as
    /// a restore finds it, because clocks jump and some seconds were not recorded.
    pub(crate) async fn changes(&self, salt: Salt, from: &Plan, until: Until) -> Result<TimedParts, ArchiveError> {
        let tenant = &self.tenants[&from.copy.name.tenant];
        if !matches!(until, Until::Seconds(_)) {
            return self.sections(salt, from, until).await;
        }

        let copies = self.folder.list(&[&format!("copies/{:08x}", tenant.id), "changes/damaged"]).await?;
        let mut at_end = match self.plan(tenant, &copies, until, &salt).await {
            Ok(plan) => self.sections(salt, &plan, Until::Revision(0)).await?,
            Err(error @ (ArchiveError::Store(_) | ArchiveError::Damaged(_))) => return Err(error),
            Err(_) => stream::empty().boxed(),
        };

        let mut exact = until;
        while let Some(part) = at_end.try_next().await? {
            if let TimedPart::End(end) = part {
                exact = Until::Revision(end.from_revision);
            }
        }
        self.sections(salt, from, exact).await
    }

    async fn sections(&self, salt: Salt, from: &Plan, until: Until) -> Result<TimedParts, ArchiveError> {
        let copy = from.copy.name;
        let folder = self.folder.clone();
        let (mut rows, reached_seconds, is_last) = self.rows_after(&copy).await?;
        for (at, (_, place)) in rows.iter_mut().enumerate() {
            place.until_seconds = match from.rows.get(at) {
                Some(planned) if from.revision.is_none() => planned.until_seconds,
                Some(_) | None => i64::MIN,
            };
        }

        // The rows of one round share their first second, and only the first row has its marks.
        let round = from.rows.len().checked_sub(1).and_then(|last| rows.get(last)).map(|(row, _)| row.from_seconds);
        let before = &rows[..from.rows.len().min(rows.len())];
        let first = before.iter().rposition(|(row, _)| Some(row.from_seconds) != round).map_or(0, |at| at + 1);
        let revision = first.checked_sub(1).map_or(copy.revision, |at| rows[at].0.revision);

        let mut reached = revision;
        let wanted = rows.into_iter().enumerate().skip(first).take_while(|(at, (row, _))| {
            let is_needed = match until {
                Until::Newest => true,
                Until::Seconds(seconds) => row.from_seconds <= seconds,
                Until::Revision(wanted) => std::mem::replace(&mut reached, row.revision) < wanted,
            };
            is_needed || *at < from.rows.len()
        });

        let from_revision = from.revision.unwrap_or(revision);
        let parts = if from_revision < copy.revision { from.copy.parts.clone() } else { Vec::new() };
        let places = wanted.map(|(_, (_, place))| place).collect();
        let all = segments(&folder, (copy.tenant, salt), (parts, copy.number), places);

        let goes_on_in = if is_last { Some((folder.name.clone(), copy.tenant)) } else { None };
        let dater = Dater::new(from_revision, revision, until);
        let rest = UnreadParts { folder, tenant: copy.tenant, all, dater, reached_seconds, goes_on_in };
        Ok(stream::try_unfold(Some(rest), next_part).boxed())
    }

    /// Returns the changes since a second, of all tenants or of those with this name.
    pub(crate) async fn activity(&self, name: Option<&str>, seconds: i64) -> Result<NamedChanges, ArchiveError> {
        let is_wanted =
            |of: &&Listed| name.is_none_or(|name| of.name == name) && (!of.is_gone() || of.gone_seconds > seconds);
        let wanted: Vec<(u32, String)> =
            self.tenants.values().filter(is_wanted).map(|of| (of.id, of.name.clone())).collect();
        let tenants = Arc::new(with_salts(&self.folder, wanted).await?);

        let links: Vec<_> = self.chain.links().filter(|link| link.until > seconds).collect();
        let folder = self.folder.clone();
        let whole_bytes = if name.is_some() { 0 } else { WHOLE_BYTES };
        let objects = stream::iter(links)
            .map(move |link| segments_of_object(folder.clone(), link, whole_bytes, Arc::clone(&tenants), seconds));
        let all = objects.buffered(OBJECTS_AHEAD).try_flatten().boxed();

        let rest = UnreadActivity { folder: self.folder.clone(), all, daters: HashMap::new() };
        Ok(stream::try_unfold(rest, UnreadActivity::next).boxed())
    }
}
