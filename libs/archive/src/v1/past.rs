//! A tenant as it was, in the pieces that a cell takes.
//!
//! The sections of a copy and of later changes overlap: a copy may be newer than the changes beside
//! it, and a former leader may have written changes again. Only what continues the history is
//! taken. If something is missing in between, the history ends with an error.
//!
//! Leases have no history of their own. Each section has those that the tenant had at its end, so a
//! lease that is missing there has ended.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tenure_storage::{HistoryEnd, LeaseId, NamedLeases, PastChange, Piece, Profile, Revision};

use crate::error::ArchiveError;
use crate::v1::cell_archive::CellArchive;
use crate::v1::format::{Entry, Section};
use crate::v1::ledger::Ledger;
use crate::v2::folder::ALL_PLACES;
use crate::v2::replay::replay;
use crate::wanted::{PastEnd, PastPart, PastParts, Until};

/// Sections that are read ahead.
const SECTIONS_AHEAD: usize = 4;

/// A tenant as it was at some moment.
pub struct PastTenant {
    entry: Entry,
    parts: PastParts,
    end: Option<PastEnd>,
}

/// Joins the sections of format 1.
struct Joiner {
    entry: Entry,
    named: NamedLeases,
    until: Until,
    sections: BoxStream<'static, Result<Section, ArchiveError>>,
    /// Last change that was taken, or the end of the last section that was whole.
    at: Revision,
    /// Last change that was returned. Changes up to the one at which the caller continues are
    /// skipped.
    after: Revision,
    leases: BTreeMap<i64, i64>,
    ready: VecDeque<Piece>,
    end: Option<PastEnd>,
    /// The seconds up to which the history is known.
    seconds: i64,
}

impl CellArchive {
    /// Finds the tenant that had this name at a moment, as [`CellArchive::past`] does.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub async fn past_of(&self, name: &str, until: Until, after: Revision) -> Result<PastTenant, ArchiveError> {
        let (entry, until) = self.resolve(&self.ledger().await?, name, until).await?;
        self.past(&entry, until, after).await
    }

    /// Returns the tenant that had this name at a moment, and what is to be read of it.
    pub(crate) async fn resolve(
        &self,
        ledger: &Ledger,
        name: &str,
        until: Until,
    ) -> Result<(Entry, Until), ArchiveError> {
        let seconds = match until {
            Until::Seconds(seconds) if seconds > ledger.until_seconds => {
                return Err(ArchiveError::TooNew(ledger.until_seconds));
            }
            Until::Seconds(seconds) => Some(seconds),
            Until::Newest | Until::Revision(_) => None,
        };

        let Some(entry) = ledger.named(name, seconds) else {
            let first =
                ledger.tenants.values().filter(|entry| entry.name == name).map(|entry| entry.since_seconds).min();
            return Err(match (seconds, first) {
                (Some(seconds), Some(oldest)) => ArchiveError::TooOld { name: name.to_string(), seconds, oldest },
                _ => ArchiveError::NoTenant(name.to_string()),
            });
        };

        // A first copy has the date of the next second, which the archive of a lost cell never
        // reaches. Whoever asks for the archive's end wants all that there is.
        let is_end = seconds == Some(ledger.until_seconds);
        let is_early = is_end && self.copies(entry.id).await?.iter().all(|copy| copy.seconds > ledger.until_seconds);
        Ok((entry.clone(), if is_early { Until::Newest } else { until }))
    }

    /// Returns the profile in a tenant's newest copy.
    pub(crate) async fn profile_of(&self, entry: &Entry) -> Result<Profile, ArchiveError> {
        let key = self.data_key(entry.id, false).await?.ok_or_else(|| ArchiveError::Shredded(entry.name.clone()))?;
        let copy = self.copies(entry.id).await?.pop().ok_or_else(|| ArchiveError::NoTenant(entry.name.clone()))?;
        let last = self.parts(entry.id, &copy.name).await?.pop().expect("a whole copy has a part");
        let section = self.section(&key, entry.id, &last.object, None).await?;
        Profile::decode(section.profile).map_err(|_| ArchiveError::Damaged(last.object))
    }

    /// Finds the tenant as it was. Its pieces begin after the change at `after`.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub async fn past(&self, entry: &Entry, until: Until, after: Revision) -> Result<PastTenant, ArchiveError> {
        let shredded = || ArchiveError::Shredded(entry.name.clone());
        if let Some(folder) = &self.second {
            let head = self.head(folder, ALL_PLACES).await?;
            let salt = folder.salt(entry.id).await?.ok_or_else(shredded)?;
            let tenant = head.tenants.get(&entry.id).ok_or_else(|| ArchiveError::NoTenant(entry.name.clone()))?;
            let plan = head.plan(tenant, &head.inventory, until, &salt).await?;
            let parts = replay(folder, salt, plan, after, true);
            return Ok(PastTenant { entry: entry.clone(), parts, end: None });
        }

        let key = self.data_key(entry.id, false).await?.ok_or_else(shredded)?;
        let places = self.places(entry, until).await?;
        let archive = self.clone();
        let tenant = entry.id;
        let sections = stream::iter(places).map(move |place| {
            let archive = archive.clone();
            let key = Arc::clone(&key);
            async move { archive.section(&key, tenant, &place.object, place.range).await }
        });

        let joiner = Joiner {
            entry: entry.clone(),
            named: NamedLeases::default(),
            until,
            sections: sections.buffered(SECTIONS_AHEAD).fuse().boxed(),
            at: Revision::default(),
            after,
            leases: BTreeMap::new(),
            ready: VecDeque::new(),
            end: None,
            seconds: entry.since_seconds,
        };

        let parts = stream::try_unfold(Some(joiner), |joiner| async move {
            let Some(mut joiner) = joiner else { return Ok(None) };
            Ok(Some(match joiner.next_piece().await? {
                Some(piece) => (PastPart::Piece(piece), Some(joiner)),
                None => (PastPart::End(joiner.end.clone().ok_or_else(|| joiner.damaged())?.into()), None),
            }))
        });
        Ok(PastTenant { entry: entry.clone(), parts: parts.boxed(), end: None })
    }
}

impl PastTenant {
    /// Returns what the archive knows of the tenant.
    pub fn entry(&self) -> &Entry {
        &self.entry
    }

    /// Returns the next piece, or `None` at the end.
    ///
    /// # Errors
    /// [`ArchiveError`]. The history cannot be completed then.
    pub async fn next_piece(&mut self) -> Result<Option<Piece>, ArchiveError> {
        while self.end.is_none()
            && let Some(part) = self.parts.try_next().await?
        {
            match part {
                PastPart::Piece(piece) => return Ok(Some(piece)),
                PastPart::End(end) => self.end = Some(*end),
            }
        }
        Ok(None)
    }

    /// Returns what completes the history, once there are no more pieces.
    ///
    /// # Errors
    /// [`ArchiveError::Damaged`].
    pub fn end(&self) -> Result<PastEnd, ArchiveError> {
        self.end.clone().ok_or_else(|| ArchiveError::Damaged(format!("copies/{:08x}", self.entry.id)))
    }

    pub(crate) fn into_parts(self) -> PastParts {
        self.parts
    }
}

impl Joiner {
    async fn next_piece(&mut self) -> Result<Option<Piece>, ArchiveError> {
        while self.ready.is_empty() {
            let Some(section) = self.sections.try_next().await? else {
                self.ready.extend(self.named.ends(self.after));
                break;
            };
            self.take(section)?;
            self.ready.iter_mut().for_each(|piece| self.named.complete(piece));
        }
        Ok(self.ready.pop_front())
    }

    fn damaged(&self) -> ArchiveError {
        ArchiveError::Damaged(format!("copies/{:08x}", self.entry.id))
    }

    /// Returns the last revision that is wanted of a section.
    fn wanted(&self, section: &Section) -> i64 {
        match self.until {
            Until::Newest => i64::MAX,
            Until::Revision(revision) => revision,
            Until::Seconds(seconds) => {
                let until = section.samples.partition_point(|sample| sample.seconds <= seconds);
                match section.samples.get(until) {
                    None => i64::MAX,
                    Some(_) => section.samples[..until].last().map_or(self.at.main, |sample| sample.revision),
                }
            }
        }
    }

    fn take(&mut self, section: Section) -> Result<(), ArchiveError> {
        let continues_after = Revision { main: section.after_revision, sub: section.after_sub };
        let known_until = self.seconds;
        if let Some(last) = section.samples.last() {
            self.seconds = last.seconds;
        }
        if continues_after > self.at {
            return Err(ArchiveError::Gap(known_until, section.samples.first().map_or(self.seconds, |of| of.seconds)));
        }

        let wanted = self.wanted(&section);
        let ended = self.change_leases(&section);

        let mut is_cut = false;
        for piece in &section.pieces {
            let piece = Piece::decode(piece).map_err(|_| self.damaged())?;
            for change in piece.changes {
                if change.at.main > wanted {
                    is_cut = true;
                } else if change.at > self.at {
                    self.at = change.at;
                    self.add(change);
                }
            }
        }

        if section.end.is_empty() {
            return Ok(());
        }

        let end = HistoryEnd::decode(&section.end).map_err(|_| self.damaged())?;
        is_cut |= end.revision > wanted;
        if is_cut {
            // Later settings belong to a later moment.
            if let Some(PastEnd { end, .. }) = &mut self.end {
                end.revision = end.revision.max(wanted);
            }
            self.at = self.at.max(Revision { main: wanted, sub: u32::MAX });
            return Ok(());
        }

        self.end_leases(ended);
        self.at = self.at.max(Revision { main: end.revision, sub: u32::MAX });

        let is_later = self.end.as_ref().is_none_or(|known| known.end.revision <= end.revision);
        if is_later {
            let profile = Profile::decode(section.profile).map_err(|_| self.damaged())?;
            self.end = Some(PastEnd { end, profile });
        }
        Ok(())
    }

    /// Adds the leases that are new in this section. Returns those that have ended in it.
    fn change_leases(&mut self, section: &Section) -> Vec<i64> {
        if !section.has_leases {
            return Vec::new();
        }

        let now: BTreeMap<i64, i64> = section.leases.iter().map(|lease| (lease.id, lease.ttl_seconds)).collect();
        for (id, ttl_seconds) in &now {
            if self.leases.insert(*id, *ttl_seconds).is_none() {
                self.open_piece().leases.push((LeaseId(*id), *ttl_seconds));
            }
        }
        self.leases.keys().copied().filter(|id| !now.contains_key(id)).collect()
    }

    /// Ends leases after the changes that deleted their keys.
    fn end_leases(&mut self, ended: Vec<i64>) {
        if !ended.is_empty() && self.ready.back().is_some_and(|piece| !piece.changes.is_empty()) {
            self.ready.push_back(Piece { after: self.after, ..Piece::default() });
        }

        for id in ended {
            self.leases.remove(&id);
            self.open_piece().leases.push((LeaseId(id), 0));
        }
    }

    fn add(&mut self, change: PastChange) {
        let at = change.at;
        if at > self.after {
            self.open_piece().changes.push(change);
            self.after = at;
        }
    }

    /// Returns the piece that takes what comes next. A cell handles a piece's leases before its
    /// changes.
    fn open_piece(&mut self) -> &mut Piece {
        if self.ready.back().is_none_or(Piece::is_full) {
            self.ready.push_back(Piece { after: self.after, ..Piece::default() });
        }
        self.ready.back_mut().expect("there is one")
    }
}
