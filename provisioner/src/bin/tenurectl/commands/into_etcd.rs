//! The command that brings a snapshot into an etcd whose clients have seen later revisions.
//!
//! A restore raises a tenant to the clock's revision, which has thirteen digits. The customary bump
//! of a billion would leave every watch without events, and without an error.

use std::path::Path;

use tenure_provisioner::output::{moment, printable, shell_word};
use tenure_storage::rise::raised_revision;

/// Time for which a bump covers further restores, and clocks that are ahead.
const VALID_MS: i64 = 86_400_000;

/// What `etcdutl` must add to a file's revision.
pub(super) struct Bump {
    pub(super) revisions: i64,
    valid_until_ms: i64,
}

impl Bump {
    /// `known_revision` is the highest one that the tenant is known to have had.
    pub(super) fn of(file_revision: i64, known_revision: i64) -> Self {
        let valid_until_ms = chrono::Utc::now().timestamp_millis() + VALID_MS;
        let raised = raised_revision(known_revision.max(file_revision), valid_until_ms);
        Bump { revisions: raised.saturating_sub(file_revision), valid_until_ms }
    }

    pub(super) fn advise(&self, file: &Path) {
        let file = printable(&shell_word(&file.display().to_string()));
        eprintln!(
            "tenurectl: to serve this tenant's clients from an etcd, run this before {}. Later, tenurectl tenant \
             inspect --from {file} prints a new number.\n  etcdutl snapshot restore {file} --data-dir restored \
             --bump-revision {} --mark-compacted",
            moment(self.valid_until_ms),
            self.revisions
        );
    }
}

#[cfg(test)]
mod tests {
    use tenure_storage::rise::clock_revision;

    use super::*;

    #[test]
    fn the_bump_passes_the_clock_and_a_tenant_that_is_ahead_of_it() {
        let of_clock = clock_revision(chrono::Utc::now().timestamp_millis());
        assert!(242 + Bump::of(242, 0).revisions > of_clock);
        assert!(242 + Bump::of(242, 3 * of_clock).revisions > 3 * of_clock);
    }
}
