//! The changes between two moments, each with its second. They cost what has changed, because only
//! sections are read.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tenure_storage::{Piece, Revision};

use super::folder::{Folder, Salt, TOGETHER, offload, open};
use super::head::FolderHead;
use super::messages::{Listed, Segment};
use super::reach::{Plan, RowPlace};
use super::replay::{Sealed, segments};
use crate::error::ArchiveError;
use crate::wanted::{ChangesEnd, NamedChanges, TimedChanges, TimedPart, TimedParts, Until};

/// Objects that are read ahead for all tenants, and the bytes of one that is read as a whole.
const OBJECTS_AHEAD: usize = 4;
const WHOLE_BYTES: u64 = 8 << 20;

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

        let next = move |(mut all, dater): (stream::BoxStream<'static, _>, Option<Dater>)| {
            let folder = folder.clone();
            async move {
                let Some(dater) = dater else { return Ok(None) };
                let Some(sealed) = all.try_next().await? else {
                    let goes_on_in = if is_last { Some((folder.name, copy.tenant)) } else { None };
                    let end = dater.end(reached_seconds, goes_on_in);
                    return Ok(Some((TimedPart::End(end), (all, None))));
                };

                let (timed, dater) = dater.read(&folder, copy.tenant, sealed).await?;
                Ok(Some((TimedPart::Changes(timed), (all, Some(dater)))))
            }
        };
        Ok(stream::try_unfold((all, Some(Dater::new(from_revision, revision, until))), next).boxed())
    }

    /// Returns the changes since a second, of all tenants or of those with this name.
    pub(crate) async fn activity(&self, name: Option<&str>, seconds: i64) -> Result<NamedChanges, ArchiveError> {
        let is_wanted =
            |of: &&Listed| name.is_none_or(|name| of.name == name) && (!of.is_gone() || of.gone_seconds > seconds);
        let wanted: Vec<(u32, String)> =
            self.tenants.values().filter(is_wanted).map(|of| (of.id, of.name.clone())).collect();

        let salted =
            async |(id, name)| Ok::<_, ArchiveError>(self.folder.salt(id).await?.map(|salt| (id, (name, salt))));
        let salts: Vec<_> = stream::iter(wanted).map(salted).buffered(TOGETHER).try_collect().await?;
        let tenants: Arc<HashMap<u32, (String, Salt)>> = Arc::new(salts.into_iter().flatten().collect());

        let links: Vec<_> = self.chain.links().filter(|link| link.until > seconds).collect();
        let folder = self.folder.clone();
        let whole_bytes = if name.is_some() { 0 } else { WHOLE_BYTES };
        let of_link = move |link| {
            let folder = folder.clone();
            let tenants = Arc::clone(&tenants);
            async move {
                let opened = folder.open(link, whole_bytes).await?;
                let rows = opened.rows().filter_map(|(row, range)| {
                    let id = row.tenant;
                    let (name, salt) = tenants.get(&id)?.clone();
                    let read = opened.slice(&range);
                    let place = RowPlace { link, range, checksum: row.checksum, read, until_seconds: seconds };
                    let sections = segments(&folder, (id, salt), (Vec::new(), 0), vec![place]);
                    Some(sections.map_ok(move |sealed| (id, name.clone(), sealed)))
                });
                Ok::<_, ArchiveError>(stream::iter(rows.collect::<Vec<_>>()).flatten())
            }
        };
        let all = stream::iter(links).map(of_link).buffered(OBJECTS_AHEAD).try_flatten();

        let folder = self.folder.clone();
        let next = move |(mut all, mut daters): (stream::BoxStream<'static, _>, HashMap<u32, Dater>)| {
            let folder = folder.clone();
            async move {
                let Some((id, name, sealed)) = all.try_next().await? else { return Ok(None) };
                let dater = daters.remove(&id).unwrap_or_else(|| Dater::new(0, 0, Until::Newest));
                let (timed, dater) = dater.read(&folder, id, sealed).await?;
                daters.insert(id, dater);
                Ok(Some(((name, timed), (all, daters))))
            }
        };
        Ok(stream::try_unfold((all.boxed(), HashMap::new()), next).boxed())
    }
}
