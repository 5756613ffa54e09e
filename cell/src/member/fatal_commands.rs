//! What a member adds to raft-server's handling of commands that end members
//! (docs/design/replication.md, "Fatal commands"): the tenants' names, and the program's restart.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use tenure_raft_server::{DeathRecord, Tenants};
use tenure_storage::{Profile, RocksEngine, Rules, Store, TenantId};

/// Internal. Replaces the process by a new start of its program. Only a program sets it.
pub static RESTART: OnceLock<fn()> = OnceLock::new();

/// Internal. Gets each command before it is applied, so that a test can plant a bug.
#[cfg(debug_assertions)]
pub static PLANTED_BUG: OnceLock<fn(&[u8])> = OnceLock::new();

/// Internal. The memory at which a planted bug stands in for the kernel.
#[cfg(debug_assertions)]
pub const PLANTED_KILL_BYTES: usize = 1 << 30;

/// Returns the memory at which this process is killed.
pub(crate) fn killed_at_bytes(process_bytes: usize) -> usize {
    #[cfg(debug_assertions)]
    if PLANTED_BUG.get().is_some() {
        return process_bytes.min(PLANTED_KILL_BYTES);
    }
    process_bytes
}

/// Internal. Records that the calling thread's command ends the process. For the handler of a fatal
/// signal, which only a program may install. Returns what [`dies_again`] would.
pub fn blame_this_thread() -> bool {
    DeathRecord::blame_this_thread()
}

static DIES_AGAIN: AtomicBool = AtomicBool::new(false);

/// Internal. Returns whether a command has ended a member of this process, whose last life a
/// command had ended too. The next start then gets further, and should come at once.
pub fn dies_again() -> bool {
    DIES_AGAIN.load(Ordering::Acquire)
}

/// Returns a number that changes with what may mend a fatal command: the program, or its memory.
pub(crate) fn circumstances(memory_bytes: usize) -> u64 {
    let program_bytes = std::fs::metadata("/proc/self/exe").map_or(0, |program| program.len());
    BuildHasherDefault::<DefaultHasher>::new().hash_one((env!("CARGO_PKG_VERSION"), program_bytes, memory_bytes))
}

pub(crate) struct CellTenants {
    pub(crate) record: Arc<DeathRecord>,
    pub(crate) store: Store<RocksEngine>,
}

impl Tenants for CellTenants {
    fn death_record(&self) -> &DeathRecord {
        &self.record
    }

    fn name(&self, tenant: TenantId) -> String {
        let arriving = || self.store.arrivals().into_iter().find(|of| of.id == tenant).map(|of| of.name);
        let name = self.store.reader(tenant).map(|reader| reader.name().to_string()).or_else(arriving);
        name.unwrap_or_else(|| tenant.to_string())
    }

    fn rules(&self) -> Rules {
        self.store.rules()
    }

    fn profile(&self, tenant: TenantId) -> Option<Arc<Profile>> {
        Some(self.store.reader(tenant)?.profile())
    }

    fn member_ids(&self) -> Vec<u64> {
        self.store.membership().members.iter().map(|member| member.id).collect()
    }

    fn dies_again(&self) {
        DIES_AGAIN.store(true, Ordering::Release);
    }
}
