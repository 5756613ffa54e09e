//! Which moments of a tenant can be restored, and from which sections.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::chain::{Chain, Era, WholeCopy};
use super::folder::{Inventory, Salt, TOGETHER, open};
use super::head::FolderHead;
use super::messages::{Listed, Seconds, SectionRow, Segment};
use super::names::{ChainLink, CopyName};
use crate::bug::PlantedBug;
use crate::error::ArchiveError;
use crate::wanted::Until;

/// A second, in the era of the object with this number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Point {
    pub(crate) number: u64,
    pub(crate) seconds: i64,
}

/// Sections of a tenant of which none is missing.
#[derive(Debug, Default)]
struct Run {
    follows: u64,
    last: u64,
    /// The last second before the next run.
    end: Point,
    /// Sections are missing before the next run. Any hole may have had them.
    is_broken: bool,
    /// The tenant has ended here. The catalog does not say so if its writer began on an empty
    /// folder, from a state in which the tenant was there.
    gone: Option<Point>,
    unknown: Vec<(u64, Seconds)>,
}

fn gone_in(row: &SectionRow) -> Option<Point> {
    row.gone_seconds.map(|seconds| Point { number: row.last, seconds })
}

/// The runs of a tenant, as its rows tell them in their order.
struct Runs(Vec<Run>);

impl Runs {
    fn new() -> Self {
        Runs(vec![Run::default()])
    }

    /// Returns the run that something continues which follows this object and begins after `end`.
    fn continued(&mut self, follows: u64, end: Point) -> &mut Run {
        let run = self.0.last_mut().expect("there is always one");
        if run.last != follows && !(PlantedBug::OverlookHoles.is_planted() && run.last != 0) {
            run.end = end;
            run.is_broken = true;
            self.0.push(Run { follows, last: follows, ..Run::default() });
        }

        let run = self.0.last_mut().expect("there is always one");
        run.end = end;
        run
    }

    fn add(&mut self, row: &SectionRow, is_damaged: bool) {
        let run = self.continued(row.follows, Point { number: row.first, seconds: row.from_seconds - 1 });
        if is_damaged {
            self.0.push(Run { follows: row.last, last: row.last, gone: gone_in(row), ..Run::default() });
            return;
        }

        run.last = row.last;
        run.gone = gone_in(row);
        run.unknown.extend(row.unknown.iter().map(|seconds| (row.last, *seconds)));
    }

    /// Returns the run that continues a copy, and where it ends for that copy.
    fn of(&self, copy: &CopyName, chain: &Chain) -> (&Run, Point) {
        let run = &self.0[self.0.partition_point(|run| run.follows <= copy.number) - 1];

        let hole = if run.is_broken { chain.hole_after(copy.number.max(run.last)) } else { None };
        let end = match hole {
            Some(Some(before)) if before.last >= run.end.number => run.end,
            Some(Some(before)) if before.last >= copy.number => {
                // That object may be one whose write had failed, and may go beyond the tenant's
                // end.
                let is_same_era = chain.after(run.end.number - 1).first().is_some_and(|of| of.name.era == before.era);
                Point {
                    number: before.last,
                    seconds: if is_same_era { before.until.min(run.end.seconds) } else { before.until },
                }
            }
            Some(_) => Point { number: copy.number, seconds: copy.seconds },
            None => run.end,
        };

        let gone = run.gone.filter(|gone| (copy.number..=end.number).contains(&gone.number));
        (run, gone.unwrap_or(end))
    }

    /// Returns the seconds that a copy and its sections can restore.
    fn reach(&self, copy: &CopyName, chain: &Chain, eras: &[Era]) -> Vec<Seconds> {
        let (run, end) = self.of(copy, chain);
        let mut all = Vec::new();
        for (at, era) in eras.iter().enumerate().filter(|(_, era)| era.last >= copy.number && era.after < end.number) {
            // The copy's own era may have expired, and its end with it.
            if !era.has(copy) && end.number == copy.number {
                continue;
            }

            let from = if era.has(copy) { copy.seconds } else { era.from };
            let until = if era.last < end.number { era.until } else { end.seconds.min(era.until) };
            let unknown = run.unknown.iter().filter(|(number, _)| (era.after + 1..=era.last).contains(number));
            // A second that the clock has shown twice belongs to the later era.
            let later = eras[at + 1..].iter().map(|era| Seconds { from: era.from, until: era.until });
            let taken = unknown.map(|(_, seconds)| *seconds).chain(later);
            all.extend(without(Seconds { from, until }, taken));
        }

        if era_of(eras, copy.seconds).is_none_or(|era| era.has(copy)) {
            all.push(Seconds { from: copy.seconds, until: copy.seconds });
        }
        all
    }
}

fn without(all: Seconds, taken: impl Iterator<Item = Seconds>) -> Vec<Seconds> {
    let mut left = vec![all];
    for out in taken.filter(|out| out.from <= out.until && out.from <= all.until && all.from <= out.until) {
        let ends = |of: Seconds| {
            [Seconds { until: of.until.min(out.from - 1), ..of }, Seconds { from: of.from.max(out.until + 1), ..of }]
        };
        left = left.into_iter().flat_map(ends).filter(|of| of.from <= of.until).collect();
    }

    left.retain(|of| of.from <= of.until);
    left
}

fn era_of(eras: &[Era], seconds: i64) -> Option<&Era> {
    eras.iter().rfind(|era| (era.from..=era.until).contains(&seconds))
}

/// Returns the newest point that a copy restores with its sections, which end at `end`.
fn newest_point(copy: &CopyName, mut end: Point, eras: &[Era]) -> Point {
    // Before the first second of an era comes the last one of the era before.
    if let Some(at) = eras.iter().position(|era| end.number <= era.last && end.number > copy.number)
        && end.seconds < eras[at].from
    {
        end = Point { number: eras[at].after, seconds: at.checked_sub(1).map_or(0, |at| eras[at].until) };
    }

    let own = Point { number: copy.number, seconds: copy.seconds };
    let ends_in_own_era = eras.iter().any(|era| era.has(copy) && end.number <= era.last);
    let is_own = end.number < own.number || (end.seconds < own.seconds && ends_in_own_era);
    if is_own { own } else { end }
}

/// Returns whether a copy is not later than a second, which lies in this era or in none.
fn precedes(copy: &CopyName, seconds: i64, era: Option<&Era>) -> bool {
    match era {
        Some(era) if era.has(copy) => copy.seconds <= seconds,
        Some(era) => copy.number <= era.last,
        None => copy.seconds == seconds,
    }
}

/// Sorts spans, and joins those that touch.
fn joined(mut spans: Vec<Seconds>) -> Vec<Seconds> {
    spans.sort_unstable_by_key(|span| span.from);
    spans.dedup_by(|next, span| {
        let touches = next.from <= span.until + 1;
        if touches {
            span.until = span.until.max(next.until);
        }
        touches
    });
    spans
}

/// The sections of one row.
#[derive(Clone, Debug)]
pub(crate) struct RowPlace {
    pub(crate) link: ChainLink,
    pub(crate) range: Range<u64>,
    pub(crate) checksum: u32,
    /// Its bytes, if they came with the index.
    pub(crate) read: Option<Bytes>,
    /// Later marks are not wanted.
    pub(crate) until_seconds: i64,
}

/// What a restore reads.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) copy: WholeCopy,
    pub(crate) rows: Vec<RowPlace>,
    /// The second as of which the tenant comes back; 0 for a revision.
    pub(crate) seconds: i64,
    pub(crate) revision: Option<i64>,
    /// The tenant had compacted at least this far.
    pub(crate) compact_revision: i64,
    /// It has the last change that the folder knows of.
    pub(crate) is_newest: bool,
}

impl FolderHead {
    fn end_of(&self, tenant: &Listed) -> Point {
        match tenant.is_gone() {
            true => Point { number: tenant.gone_number, seconds: tenant.gone_seconds },
            false => Point { number: self.last.last, seconds: self.last.until },
        }
    }

    /// Returns the second in which a tenant ended, if another one had its name by then. That second
    /// is the other one's, whether it can be restored or not.
    pub(crate) fn succeeded_at(&self, tenant: &Listed) -> Option<i64> {
        let succeeds = |later: &Listed| later.id > tenant.id && later.since_seconds == tenant.gone_seconds;
        (tenant.is_gone() && self.named(&tenant.name).any(succeeds)).then_some(tenant.gone_seconds)
    }

    /// Returns the seconds that can be restored of these tenants. Reads every index.
    pub(crate) async fn restorable(
        &self,
        tenants: &[&Listed],
        copies: &Inventory,
    ) -> Result<Vec<Vec<Seconds>>, ArchiveError> {
        let mut runs: BTreeMap<u32, Runs> = tenants.iter().map(|tenant| (tenant.id, Runs::new())).collect();
        let links: Vec<ChainLink> = self.chain.links().collect();
        let mut all = stream::iter(links).map(|link| self.folder.open(link, 0)).buffered(TOGETHER);
        while let Some(opened) = all.try_next().await? {
            for row in &opened.contents.rows {
                let is_damaged = self.inventory.is_damaged(|| opened.link.place(), row.tenant);
                runs.entry(row.tenant).and_modify(|runs| runs.add(row, is_damaged));
            }
        }

        let eras = self.chain.eras();
        let mut restorable = Vec::new();
        for tenant in tenants {
            let mut runs = runs.remove(&tenant.id).unwrap_or_else(Runs::new);
            runs.continued(tenant.last, self.end_of(tenant));

            let has_salt = copies.salts.contains(&tenant.id);
            let whole = if has_salt { self.chain.copies(copies, &self.folder.keys, tenant) } else { Vec::new() };
            let lost = self.succeeded_at(tenant).map(|at| Seconds { from: at, until: at });
            let spans = whole.iter().flat_map(|copy| runs.reach(&copy.name, &self.chain, &eras));
            restorable.push(joined(spans.flat_map(|span| without(span, lost.into_iter())).collect()));
        }
        Ok(restorable)
    }

    /// Reads the rows of a tenant after a copy, at least up to the object `last`.
    async fn follow(
        &self,
        tenant: &Listed,
        copy: &CopyName,
        last: u64,
    ) -> Result<(Runs, Vec<(SectionRow, RowPlace)>), ArchiveError> {
        // Only later rows tell whether a hole has had one of this tenant.
        let hole = self.chain.hole_after(copy.number);
        let has_hole = hole.is_some_and(|before| before.is_none_or(|link| link.last < last));
        let is_all = has_hole || last >= tenant.last;

        // The copy may be one of the tenant's end, which the catalog beyond a hole need not know.
        let after = if hole.is_some() { copy.number.saturating_sub(1) } else { copy.number };
        let links = self.chain.after(after).iter().map(|link| link.name);
        let needed = if is_all { tenant.last } else { last };
        let links: Vec<ChainLink> = links.take_while(|link| link.previous < needed).collect();
        let last_link = links.last().copied();

        let mut runs = Runs::new();
        let mut rows = Vec::new();
        let mut all = self.open_all(links).boxed();
        while let Some(opened) = all.try_next().await? {
            let link = opened.link;
            if let Some((copied, _)) = opened.rows_of(tenant.id).find(|(row, _)| row.last == copy.number) {
                runs.0[0].gone = gone_in(copied);
            }

            for (row, range) in opened.rows_of(tenant.id).filter(|(row, _)| row.last > copy.number) {
                runs.add(row, self.inventory.is_damaged(|| link.place(), tenant.id));
                let read =
                    opened.slice(&range).map(|read| if link.is_pack { Bytes::copy_from_slice(&read) } else { read });
                let place = RowPlace { link, range, checksum: row.checksum, read, until_seconds: i64::MAX };
                rows.push((row.clone(), place));
            }
        }

        if is_all {
            runs.continued(tenant.last, self.end_of(tenant));
        } else if let Some(run) = runs.0.last_mut() {
            run.end = match last_link {
                Some(link) => Point { number: link.last, seconds: link.until },
                None => Point { number: copy.number, seconds: copy.seconds },
            };
        }

        let run = runs.of(copy, &self.chain).0;
        rows.retain(|(row, _)| row.last <= run.last);
        Ok((runs, rows))
    }

    /// Returns all rows that continue a copy, the last second that they reach, and whether that is
    /// the folder's last one.
    pub(crate) async fn rows_after(
        &self,
        copy: &CopyName,
    ) -> Result<(Vec<(SectionRow, RowPlace)>, i64, bool), ArchiveError> {
        let tenant = &self.tenants[&copy.tenant];
        let (runs, rows) = self.follow(tenant, copy, u64::MAX).await?;
        let end = runs.of(copy, &self.chain).1;
        let reaches_folder_end = !tenant.is_gone() && end == self.end_of(tenant);
        Ok((rows, end.seconds.max(copy.seconds), reaches_folder_end))
    }

    /// Finds what a restore reads. `copies` has the listing of the tenant's copies.
    pub(crate) async fn plan(
        &self,
        tenant: &Listed,
        copies: &Inventory,
        until: Until,
        salt: &Salt,
    ) -> Result<Plan, ArchiveError> {
        let mut copies = self.chain.copies(copies, &self.folder.keys, tenant);
        let eras = self.chain.eras();

        let (copy, mut rows, wanted) = match until {
            Until::Revision(revision) => return self.plan_revision(tenant, copies, revision, salt).await,
            Until::Newest => {
                let copy = copies.pop().ok_or_else(|| ArchiveError::Damaged(format!("copies/{:08x}", tenant.id)))?;
                let (runs, rows) = self.follow(tenant, &copy.name, u64::MAX).await?;
                let end = runs.of(&copy.name, &self.chain).1;
                let newest = newest_point(&copy.name, end, &eras);
                (copy, rows, newest)
            }
            Until::Seconds(seconds) => {
                let era = era_of(&eras, seconds);
                let Some(copy) = copies.iter().rfind(|copy| precedes(&copy.name, seconds, era)).cloned() else {
                    return Err(self.no_moment(tenant, &copies, seconds, None));
                };

                // A leader that found no catalog has written some seconds again.
                let has_it = |link: &ChainLink| {
                    era.is_some_and(|era| link.last > era.after)
                        && link.last >= copy.name.number
                        && link.until >= seconds
                };
                let number = self.chain.links().find(has_it).map_or(copy.name.number, |link| link.last);
                let (runs, rows) = self.follow(tenant, &copy.name, number).await?;

                let reach = runs.reach(&copy.name, &self.chain, &eras);
                if !reach.iter().any(|span| (span.from..=span.until).contains(&seconds)) {
                    let before = reach.iter().map(|span| span.until).filter(|until| *until < seconds).max();
                    let after = reach.iter().map(|span| span.from).filter(|from| *from > seconds).min();
                    return Err(self.no_moment(tenant, &copies, seconds, Some((before, after))));
                }
                (copy, rows, Point { number, seconds })
            }
        };

        let era = eras.iter().find(|era| wanted.number <= era.last && wanted.number > copy.name.number);
        rows.retain_mut(|(row, place)| {
            if era.is_some_and(|era| row.first > era.after) {
                place.until_seconds = wanted.seconds;
            }
            era.is_some_and(|era| row.first <= era.last) && row.from_seconds <= place.until_seconds
        });

        // The last row may go beyond the second.
        let compact_revision = rows.iter().rev().nth(1).map_or(-1, |(row, _)| row.compact_revision);
        let rows = rows.into_iter().map(|(_, place)| place).collect();
        let is_newest = wanted.seconds == self.end_of(tenant).seconds;
        Ok(Plan { copy, rows, seconds: wanted.seconds, revision: None, compact_revision, is_newest })
    }

    async fn plan_revision(
        &self,
        tenant: &Listed,
        copies: Vec<WholeCopy>,
        revision: i64,
        salt: &Salt,
    ) -> Result<Plan, ArchiveError> {
        let plan = |copy: &WholeCopy, rows| Plan {
            copy: copy.clone(),
            rows,
            seconds: 0,
            revision: Some(revision),
            compact_revision: -1,
            is_newest: false,
        };

        let (before, after) = copies.split_at(copies.partition_point(|copy| copy.name.revision <= revision));
        if revision <= tenant.revision
            && let Some(copy) = before.last()
        {
            if copy.name.revision == revision {
                return Ok(plan(copy, Vec::new()));
            }

            let next_number = after.first().map_or(u64::MAX, |next| next.name.number);
            let (_, rows) = self.follow(tenant, &copy.name, next_number).await?;
            if let Some(last) = rows.iter().position(|(row, _)| row.revision >= revision) {
                return Ok(plan(copy, rows.into_iter().take(last + 1).map(|(_, place)| place).collect()));
            }
        }

        // A later copy has it, unless the tenant had compacted it.
        let copy = after.first().ok_or(ArchiveError::NoRevision(revision))?;
        let part = copy.parts[0];
        let key = self.folder.key(copy.name.key, salt)?;
        let first: Option<Segment> = open(&key, &part.label(), &self.folder.part(part).await?);
        match first.ok_or_else(|| self.folder.damaged(part.place(), 0))?.marks.first() {
            Some(mark) if mark.compact_revision <= revision => Ok(plan(copy, Vec::new())),
            Some(_) | None => Err(ArchiveError::NoRevision(revision)),
        }
    }

    /// Says why a second cannot be restored. `near` has the nearest ones that its copy can.
    fn no_moment(
        &self,
        tenant: &Listed,
        copies: &[WholeCopy],
        seconds: i64,
        near: Option<(Option<i64>, Option<i64>)>,
    ) -> ArchiveError {
        let (before, after) = near.unwrap_or_default();
        let eras = self.chain.eras();
        let next_copy = copies.iter().map(|copy| copy.name.seconds).filter(|of| *of > seconds).min();

        let needs_other_key =
            |link: ChainLink| !self.folder.keys.has(link.key) && (link.era..=link.until).contains(&seconds);
        if self.inventory.links.iter().any(|link| needs_other_key(link.name)) {
            return ArchiveError::OtherKey;
        }

        match (near, next_copy) {
            _ if seconds > self.end_of(tenant).seconds => ArchiveError::TooNew(self.end_of(tenant).seconds),
            (None, Some(oldest)) if copies.iter().all(|copy| copy.name.seconds > seconds) => {
                ArchiveError::TooOld { name: tenant.name.clone(), seconds, oldest }
            }
            (None, _) if copies.is_empty() => ArchiveError::Damaged(format!("copies/{:08x}", tenant.id)),
            _ => {
                let before = before.or(eras.iter().map(|era| era.until).filter(|until| *until < seconds).max());
                let next_era = if near.is_none() {
                    eras.iter().map(|era| era.from).filter(|from| *from > seconds).min()
                } else {
                    None
                };
                let after = after.or(next_era).or(next_copy).unwrap_or(self.last.until + 1);
                ArchiveError::Gap(before.unwrap_or(tenant.since_seconds), after)
            }
        }
    }
}
