//! Which hours a listing leaves out, because packs have replaced their objects.
//!
//! A store that refuses deletions keeps 720 such objects for each hour. The packs tell where other
//! objects can be: after the newest pack, between two that do not continue each other, and before
//! the first one.
//!
//! What must hold: no object is in an earlier hour than the pack before it. So when the clock goes
//! back into an earlier hour, the writer writes the next object as a pack.

use super::names::ChainLink;
use crate::moment::hour_name;

/// So few hours are listed whatever the packs say. A store that deletes has no more, so its listing
/// is whole even if a writer of version 0.2.0 has gone back into one of them.
const FEW_HOURS: usize = 3;

/// Returns those of the hours that need no listing. Hours and packs come in their order.
pub(crate) fn packed_hours(hours: &[String], packs: &[ChainLink]) -> Vec<String> {
    let (Some(first), Some(newest)) = (packs.first(), packs.last()) else { return Vec::new() };

    let mut is_packed = vec![true; hours.len()];
    is_packed[hours_before(hours, newest.until)..].fill(false);

    for pair in packs.windows(2).filter(|pair| pair[1].previous != pair[0].last) {
        let earlier = pair[0].until.min(pair[1].until);
        let later = pair[0].until.max(pair[1].until);
        is_packed[hours_before(hours, earlier)..hours_through(hours, later)].fill(false);
    }

    // What precedes the first pack has mostly expired, and some stores keep its empty folders.
    if first.previous != 0 {
        let end = hours_through(hours, first.until);
        is_packed[end.saturating_sub(FEW_HOURS)..end].fill(false);
    }

    let packed: Vec<String> =
        hours.iter().zip(is_packed).filter(|(_, is_packed)| *is_packed).map(|(hour, _)| hour.clone()).collect();
    if packed.len() > FEW_HOURS { packed } else { Vec::new() }
}

fn hours_before(hours: &[String], seconds: i64) -> usize {
    let name = hour_name(seconds);
    hours.partition_point(|hour| *hour < name)
}

fn hours_through(hours: &[String], seconds: i64) -> usize {
    let name = hour_name(seconds);
    hours.partition_point(|hour| *hour <= name)
}
