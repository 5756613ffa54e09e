//! Commands of a tenant's life beyond its cell: timelines, the backup, and restores from it.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::phase::PhaseChange;
use crate::codec::{Decoder, Encoder};
use crate::error::Fault;
use crate::piece::HistoryEnd;
use crate::tenant::access::{Access, IssuedCertificate};
use crate::tenant::profile::{Profile, TenantLimits};
use crate::tenant::transit::OtherCell;

/// A command that needs [`Rules::have_timelines`](crate::Rules::have_timelines).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LifeCommand {
    /// Gives the cell a random timeline, unless it has left the timeline `from`.
    Fork {
        from: u64,
        timeline: u64,
        folder: String,
        /// The folders that the cell used before it had a timeline.
        former_folders: Vec<String>,
        /// False for the first timeline of a cell whose history simply goes on.
        forks_tenants: bool,
    },
    /// Announces that the writer who began with the object `first` is about to write `last`.
    Announce { first: u64, last: u64 },
    /// [`Command::Reclaim`](crate::Command::Reclaim) that leaves the changes after `until` alone.
    Reclaim { until: i64, rows_max: u32 },
    /// Drops the rows of a deleted tenant, which were kept for the backup.
    Release,
    /// Compacts a history that has arrived, and takes one step to reclaim its space.
    Prune { compact_revision: i64, rows_max: u32 },
    /// Opens a history that has arrived, with these settings and the UID in them. It replaces a
    /// tenant that has data only with `replaces_data`.
    Open { end: HistoryEnd, profile: Box<Profile>, replaces_data: bool },
    /// Opens it in the same way. Its certificates count again if it is the last tenant of its name
    /// that was deleted here.
    Undelete { end: HistoryEnd, profile: Box<Profile> },
    /// Raises the revision of every tenant, so that all clients read everything again.
    Raise { by: u32 },
    /// Adds what the cell lacks of these records. `are_later` says that they come from a future of
    /// this cell that was lost, so that its CAs, suspensions and moves hold too.
    Adopt { records: Vec<CellRecord>, are_later: bool },
    /// Changes what is left of a tenant that another cell serves: where its clients go, and whether
    /// its data stays. Without its data it gets another id.
    Forward { to: Option<Box<OtherCell>>, drops_data: bool },
    /// Changes nothing. It marks the point of the log at which all members hash the tenant
    /// ([`Observer::compare`](crate::Observer::compare)).
    Compare,
    /// Takes the cell back to older rules, and records that they must not rise by themselves. Only
    /// releases that know rules 9 can read it.
    LowerRules { number: u32 },
    /// Raises the revision of every tenant to that of the clock, and above the one that `known` has
    /// for its name. It needs rules 9.
    RaiseToClock { now_ms: i64, known: BTreeMap<String, i64> },
    /// Internal. Changes the phase and the labels of the envelope's tenant. It needs rules 11.
    #[doc(hidden)]
    ChangePhase(Box<PhaseChange>),
}

/// A part of a cell's own state, as its backup has it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CellRecord {
    Defaults(TenantLimits),
    Access(Access),
    /// A deleted tenant had this name.
    Former(String),
    Issued(String, Vec<IssuedCertificate>),
    /// The newest settings of a tenant, which may have moved away.
    Tenant(String, Box<Profile>),
    /// A folder of the backup that has the cell's past.
    Folder(String),
}

impl LifeCommand {
    pub(crate) fn encode(&self, w: &mut Encoder) {
        match self {
            LifeCommand::Fork { from, timeline, folder, former_folders, forks_tenants } => {
                w.u8(1);
                w.varint(*from);
                w.varint(*timeline);
                w.bytes(folder.as_bytes());
                w.strings(former_folders);
                w.u8(u8::from(*forks_tenants));
            }
            LifeCommand::Announce { first, last } => {
                w.u8(2);
                w.varint(*first);
                w.varint(*last);
            }
            LifeCommand::Reclaim { until, rows_max } => {
                w.u8(3);
                w.i64(*until);
                w.varint(u64::from(*rows_max));
            }
            LifeCommand::Release => w.u8(4),
            LifeCommand::Compare => w.u8(11),
            LifeCommand::LowerRules { number } => {
                w.u8(12);
                w.varint(u64::from(*number));
            }
            LifeCommand::Prune { compact_revision, rows_max } => {
                w.u8(5);
                w.i64(*compact_revision);
                w.varint(u64::from(*rows_max));
            }
            LifeCommand::Open { end, profile, replaces_data } => {
                w.u8(6);
                w.bytes(&end.encode());
                w.bytes(&profile.encode());
                w.u8(u8::from(*replaces_data));
            }
            LifeCommand::Undelete { end, profile } => {
                w.u8(9);
                w.bytes(&end.encode());
                w.bytes(&profile.encode());
            }
            LifeCommand::Raise { by } => {
                w.u8(7);
                w.varint(u64::from(*by));
            }
            LifeCommand::RaiseToClock { now_ms, known } => {
                w.u8(13);
                w.i64(*now_ms);
                w.varint(known.len() as u64);
                for (name, revision) in known {
                    w.bytes(name.as_bytes());
                    w.i64(*revision);
                }
            }
            LifeCommand::ChangePhase(change) => {
                w.u8(14);
                change.encode(w);
            }
            LifeCommand::Adopt { records, are_later } => {
                w.u8(8);
                w.varint(records.len() as u64);
                records.iter().for_each(|record| w.bytes(&record.encode()));
                w.u8(u8::from(*are_later));
            }
            LifeCommand::Forward { to, drops_data } => {
                w.u8(10);
                w.u8(u8::from(to.is_some()));
                if let Some(to) = to {
                    to.encode(w);
                }
                w.u8(u8::from(*drops_data));
            }
        }
    }

    pub(crate) fn decode(r: &mut Decoder) -> Result<Self, Fault> {
        Ok(match r.u8()? {
            1 => LifeCommand::Fork {
                from: r.varint()?,
                timeline: r.varint()?,
                folder: r.string()?,
                former_folders: r.list(Decoder::string)?,
                forks_tenants: r.bool()?,
            },
            2 => LifeCommand::Announce { first: r.varint()?, last: r.varint()? },
            3 => LifeCommand::Reclaim { until: r.i64()?, rows_max: r.varint_u32()? },
            4 => LifeCommand::Release,
            5 => LifeCommand::Prune { compact_revision: r.i64()?, rows_max: r.varint_u32()? },
            6 => LifeCommand::Open {
                end: HistoryEnd::decode(&r.bytes()?).map_err(|_| r.corrupt("end of a history"))?,
                profile: Profile::decode(r.bytes()?)?.into(),
                replaces_data: r.bool()?,
            },
            7 => LifeCommand::Raise { by: r.varint_u32()? },
            8 => LifeCommand::Adopt { records: r.list(|r| CellRecord::decode(r.bytes()?))?, are_later: r.bool()? },
            9 => LifeCommand::Undelete {
                end: HistoryEnd::decode(&r.bytes()?).map_err(|_| r.corrupt("end of a history"))?,
                profile: Profile::decode(r.bytes()?)?.into(),
            },
            10 => LifeCommand::Forward {
                to: if r.bool()? { Some(Box::new(OtherCell::decode(r)?)) } else { None },
                drops_data: r.bool()?,
            },
            11 => LifeCommand::Compare,
            12 => LifeCommand::LowerRules { number: r.varint_u32()? },
            13 => LifeCommand::RaiseToClock {
                now_ms: r.i64()?,
                known: BTreeMap::from_iter(r.list(|r| Ok((r.string()?, r.i64()?)))?),
            },
            14 => LifeCommand::ChangePhase(Box::new(PhaseChange::decode(r)?)),
            _ => return Err(r.corrupt("life command kind, or one of a later release")),
        })
    }
}

impl CellRecord {
    pub fn encode(&self) -> Bytes {
        let mut w = Encoder::with_capacity(64);
        let mut with = |kind: u8, name: &str, content: &[u8]| {
            w.u8(kind);
            w.bytes(name.as_bytes());
            w.tail(content);
        };
        match self {
            CellRecord::Defaults(limits) => with(1, "", &limits.encode_row()),
            CellRecord::Access(access) => with(2, "", &access.encode()),
            CellRecord::Former(name) => with(3, name, &[]),
            CellRecord::Issued(name, all) => with(4, name, &IssuedCertificate::encode_all(all)),
            CellRecord::Tenant(name, profile) => with(5, name, &profile.encode()),
            CellRecord::Folder(name) => with(6, name, &[]),
        }
        w.finish()
    }

    /// Reads what [`CellRecord::encode`] wrote.
    ///
    /// # Errors
    /// [`Fault::Corrupt`].
    pub fn decode(encoded: Bytes) -> Result<Self, Fault> {
        let mut r = Decoder::new(encoded, "record of a cell");
        let kind = r.u8()?;
        let name = r.string()?;
        let content = r.tail();

        Ok(match kind {
            1 => CellRecord::Defaults(TenantLimits::decode_row(content)?),
            2 => CellRecord::Access(Access::decode(content)?),
            3 => CellRecord::Former(name),
            4 => CellRecord::Issued(name, IssuedCertificate::decode_all(Some(content))?),
            5 => CellRecord::Tenant(name, Box::new(Profile::decode(content)?)),
            6 => CellRecord::Folder(name),
            _ => return Err(r.corrupt("record kind, or one of a later release")),
        })
    }
}
