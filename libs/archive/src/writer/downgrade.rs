//! Leaves the backup as version 0.4.0 reads it, when an administrator lowers the cluster version.
//!
//! The next round gives the cell's own folder a catalog of format 2 in any case. The former folders
//! get one only on request, because that reads all of them.

use std::sync::Arc;

use tenure_storage::engine::Reader;

use super::keeper::{Keeper, Lowering};
use super::session::{Leader, Session};
use crate::error::is_of_whole_store;
use crate::v2::lower::lower;
use crate::v2::names::is_of_timeline;

impl<V: Reader> Keeper<V> {
    /// Internal. Has this leader take all of the cell's folders back to format 2, once the cluster
    /// version is lowered. Returns whether that is done.
    #[doc(hidden)]
    pub fn ask_for_format_2(&self) -> bool {
        let Some(known) = self.known() else { return false };
        let mut known = known.lock();
        if known.lowering == Lowering::Unasked {
            known.lowering = Lowering::Asked(None);
        }
        known.has_format_2 && known.lowering == Lowering::Done
    }
}

/// Makes one attempt. A folder that no later attempt could lower is left as it is. Version 0.4.0
/// refuses that folder, and a newer `tenurectl` still reads it.
pub(super) async fn lower_former_folders<L: Leader>(session: Arc<Session<L>>) {
    let timeline = session.leader.timeline();
    let mut failure = None;
    for name in timeline.former_folders.iter().filter(|name| is_of_timeline(name)) {
        match lower(&session.keeper.place.folder(name)).await {
            Ok(true) => {}
            Ok(false) => tracing::warn!(folder = name, "only a newer release reads this former folder"),
            Err(error) if is_of_whole_store(&error) => {
                failure = Some(format!("prepare the former folder {name} for the older release: {error}"));
                break;
            }
            Err(error) => tracing::warn!(folder = name, %error, "the older release may not read this former folder"),
        }
    }

    // The cluster version may have risen meanwhile.
    let lowering = &mut session.known.lock().lowering;
    if *lowering != Lowering::Unasked {
        *lowering = if failure.is_some() { Lowering::Asked(failure) } else { Lowering::Done };
    }
}
