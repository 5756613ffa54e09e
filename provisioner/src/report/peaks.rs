//! Bursts of deletions, and what one of them took.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tenure_admin_api::v1::PastMoment;
use tenure_kube_data::{CRDS, ObjectName, ObjectSelection};

use super::html::{number, shortened};
use super::timeline::Span;
use crate::cells::{CellsError, Reached};
use crate::past::{PastError, PastReader, changes};
use crate::transfer::Progress;

/// Events expire all the time, which would hide the deletions that somebody has asked for.
pub(super) const IGNORED: &[u8] = b"/events/";

/// The longest pause within a burst. A Namespace goes some seconds after its objects.
const PAUSE_SECONDS: i64 = 10;

/// A burst ends after this time or two columns, so that steady deletions add up to no peak.
const BURST_SECONDS: i64 = 120;

/// Names that a list shows, and those that are counted separately.
const NAMED: usize = 3;
const NAMES_MAX: usize = 10_000;

/// Deletions of one tenant that follow each other closely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Burst {
    pub(super) deletions: u64,
    pub(super) span: Span,
}

impl Burst {
    pub(super) fn add(&mut self, other: Burst) {
        self.deletions += other.deletions;
        self.span = (self.span.0.min(other.span.0), self.span.1.max(other.span.1));
    }
}

/// Joins the bursts that the borders of columns have divided. They are in the order of time.
pub(super) fn merged(mut bursts: Vec<Burst>, column_seconds: i64) -> Vec<Burst> {
    bursts.dedup_by(|next, burst| {
        let continues = next.span.0 - burst.span.1 <= PAUSE_SECONDS
            && next.span.1 - burst.span.0 < BURST_SECONDS.max(2 * column_seconds);
        if continues {
            burst.add(*next);
        }
        continues
    });
    bursts
}

/// One of the largest bursts.
pub(super) struct Peak {
    pub(super) cell: String,
    pub(super) tenant: String,
    pub(super) burst: Burst,
    /// `None`: it could not be read.
    pub(super) deleted: Option<Deleted>,
}

/// How often each name has occurred.
#[derive(Default)]
struct NameCounts {
    counts: BTreeMap<String, u64>,
    total: u64,
}

impl NameCounts {
    fn add(&mut self, name: &str) {
        let name = shortened(name);
        if self.counts.len() < NAMES_MAX || self.counts.contains_key(&name) {
            *self.counts.entry(name).or_default() += 1;
        }
        self.total += 1;
    }

    /// Returns the most frequent names, and how often all others have occurred.
    fn most(&self) -> (Vec<(&str, u64)>, u64) {
        let mut most: Vec<_> = self.counts.iter().map(|(name, count)| (name.as_str(), *count)).collect();
        most.sort_by_key(|(_, count)| Reverse(*count));
        most.truncate(NAMED);
        let others = self.total - most.iter().map(|(_, count)| count).sum::<u64>();
        (most, others)
    }

    /// Returns the most frequent names, as in "a, b, c and others".
    fn names(&self) -> String {
        let (most, others) = self.most();
        let names: Vec<_> = most.into_iter().map(|(name, _)| name).collect();
        names.join(", ") + if others > 0 { " and others" } else { "" }
    }
}

/// What a burst has deleted.
#[derive(Default)]
pub(super) struct Deleted {
    /// Namespaces and CRDs, which take other objects with them.
    containers: NameCounts,
    objects: NameCounts,
    resources: NameCounts,
    namespaces: NameCounts,
}

impl Deleted {
    /// Asks only the cell that has counted the burst, because another may have a namesake.
    pub(super) async fn read(
        cell: &Reached,
        tenant: &str,
        (first, last): Span,
        progress: &dyn Progress,
    ) -> Result<Self, CellsError> {
        let mut reader = PastReader::open(vec![cell.clone()], tenant, progress).await?;
        let everything = ObjectSelection::default();
        let moment = |seconds| PastMoment { seconds, revision: 0 };
        let log = changes::log(&mut reader, &everything, (moment(first), moment(last + 1))).await;

        let mut deleted = Deleted::default();
        for logged in log.and_then(|log| log.read(&everything)).map_err(cell_error)? {
            let logged = logged.map_err(cell_error)?;
            let is_ignored = logged.change.key.windows(IGNORED.len()).any(|part| part == IGNORED);
            if logged.change.is_deletion && !is_ignored {
                deleted.add(&logged.object);
            }
        }
        Ok(deleted)
    }

    fn add(&mut self, object: &ObjectName) {
        if object.is("namespaces") {
            self.containers.add(&format!("namespace {}", object.name));
        } else if object.is(CRDS) {
            self.containers.add(&format!("CRD {}", object.name));
        } else {
            self.objects.add(&object.to_string());
            self.resources.add(match (&object.prefix, object.resource.as_str()) {
                (None, "") => "other keys",
                (_, resource) => resource,
            });
            if !object.namespace.is_empty() {
                self.namespaces.add(&object.namespace);
            }
        }
    }

    /// Returns the Namespaces and CRDs, as text. It is empty if none was deleted.
    pub(super) fn containers(&self) -> String {
        let (most, others) = self.containers.most();
        let names: Vec<_> = most.into_iter().map(|(name, _)| name).collect();
        names.join(", ") + &if others > 0 { format!(" and {} more", number(others)) } else { String::new() }
    }

    /// Returns the other objects as text: a few by name, and more by resource and namespace.
    pub(super) fn objects(&self) -> String {
        if self.objects.total <= NAMED as u64 {
            return self.objects.names();
        }

        let (most, others) = self.resources.most();
        let mut parts: Vec<_> = most.into_iter().map(|(name, count)| format!("{name} ({})", number(count))).collect();
        if others > 0 {
            parts.push(format!("others ({})", number(others)));
        }

        match self.namespaces.total {
            0 => parts.join(", "),
            total if total == self.objects.total => format!("{} in {}", parts.join(", "), self.namespaces.names()),
            total => format!("{}; {} of them in {}", parts.join(", "), number(total), self.namespaces.names()),
        }
    }
}

/// A log fails at its cell, or else at its temporary file.
fn cell_error(error: PastError) -> CellsError {
    if let PastError::Cell(error) = error {
        return error;
    }
    CellsError::Write { path: std::env::temp_dir().display().to_string(), error: std::io::Error::other(error) }
}

#[cfg(test)]
mod tests {
    use tenure_kube_data::KeyLayout;

    use super::*;

    #[test]
    fn a_burst_outlasts_a_column_and_steady_deletions_make_none() {
        let burst = |deletions, first, last| Burst { deletions, span: (first, last) };
        let divided = vec![burst(40, 28, 29), burst(2, 35, 35), burst(7, 80, 80)];
        assert_eq!(merged(divided, 30), [burst(42, 28, 35), burst(7, 80, 80)]);
        let steady = (0..120).map(|column| burst(30, 30 * column, 30 * column + 29)).collect();
        assert!(merged(steady, 30).iter().all(|burst| burst.deletions == 120));
    }

    #[test]
    fn deletions_are_told_by_what_they_took() {
        for (keys, containers, objects) in [
            ("secrets/shop/db", "", "secrets/db in shop"),
            (
                "pods/shop/a pods/shop/b pods/shop/c secrets/shop/a namespaces/shop",
                "namespace shop",
                "pods (3), secrets (1) in shop",
            ),
            ("pods/a/a pods/b/a pods/c/a pods/d/a pods/d/b", "", "pods (5) in d, a, b and others"),
            (
                "minions/a pods/ci/a roles/ci/a secrets/ci/a",
                "",
                "nodes (1), pods (1), roles (1), others (1); 3 of them in ci",
            ),
            ("apiextensions.k8s.io/customresourcedefinitions/as.b.c", "CRD as.b.c", ""),
            (
                "namespaces/a namespaces/b namespaces/c namespaces/d",
                "namespace a, namespace b, namespace c and 1 more",
                "",
            ),
        ] {
            let mut deleted = Deleted::default();
            for key in keys.split(' ') {
                deleted.add(&KeyLayout::default().name(format!("/registry/{key}").as_bytes()));
            }
            assert_eq!((deleted.containers().as_str(), deleted.objects().as_str()), (containers, objects));
        }
    }
}
