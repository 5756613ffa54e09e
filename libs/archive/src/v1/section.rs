//! Sections made of a tenant's history.

use tenure_storage::engine::Reader;
use tenure_storage::{Fault, Pieces, Profile, Revision};

use crate::v1::format::{Lease, Section};

/// Bytes of history after which a section ends, and the rest is left to the next one. So memory
/// holds no more of a tenant, however large it is.
const SECTION_BYTES: usize = 4 << 20;

/// Reads the next section of a history. `at` is the change after which it continues, and then the
/// last change that was read. Returns true with the last section, which has the end.
///
/// # Errors
/// Any [`Fault`] stops this member.
#[deprecated(note = "format 1 is only read now: a member with --backup writes format 2")]
pub fn next_section<V: Reader>(
    pieces: &mut Pieces<V>,
    at: &mut Revision,
    profile: &Profile,
) -> Result<(Section, bool), Fault> {
    let mut section = Section { after_revision: at.main, after_sub: at.sub, ..Section::default() };
    let mut bytes = 0;
    while bytes < SECTION_BYTES {
        let Some(piece) = pieces.next_piece()? else {
            let end = pieces.end()?;
            *at = Revision { main: end.revision, sub: u32::MAX };
            section.end = end.encode();
            section.profile = profile.encode();
            return Ok((section, true));
        };

        let leases = piece.leases.iter().map(|(id, ttl_seconds)| Lease { id: id.0, ttl_seconds: *ttl_seconds });
        section.leases.extend(leases);
        if !piece.changes.is_empty() {
            *at = piece.last();
            let piece = piece.encode();
            bytes += piece.len();
            section.pieces.push(piece);
        }
    }
    Ok((section, false))
}
