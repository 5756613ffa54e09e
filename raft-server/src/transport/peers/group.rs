//! [`Peers`]: the other members, as the layers above and raft's thread use them.

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tenure_tasks::Supervisor;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::client::{CallError, PeerCaller};
use super::config::{Calls, PeersConfig};
use super::fetch;
use super::registry::{Peer, PeerRegistry};
use super::stats::{Copying, PeerStats};
use super::stream::{PeerStream, probe};
use crate::snapshot::SnapshotOffer;
use crate::transport::directory::{Directory, MemberList};
use crate::transport::{Local, PeerMessage, SendFromAnywhere, Transport};

/// Bytes of the disk that the fetch of a snapshot leaves free, until [`Peers::keep_free`] is
/// called. Members write their log there, and stop when they cannot.
const KEPT_FREE_BYTES: u64 = 256 << 20;

/// The other members. Cheap to clone.
#[derive(Clone)]
pub struct Peers(pub(super) Arc<PeerRegistry>);

impl Peers {
    /// Starts without members. Tasks run on `runtime`.
    pub fn new(config: PeersConfig, runtime: tokio::runtime::Handle) -> Self {
        Peers(Arc::new(PeerRegistry {
            config,
            runtime,
            supervisor: Supervisor::default(),
            directory: Mutex::default(),
            members: RwLock::default(),
            announced: watch::Sender::default(),
            local: OnceLock::new(),
            calls: OnceLock::new(),
            copying: Mutex::default(),
            fetching: Mutex::new(None),
            queue_bytes_max: AtomicUsize::new(super::registry::QUEUE_BYTES_MAX),
            kept_free_bytes: KEPT_FREE_BYTES.into(),
            lacks_room: false.into(),
        }))
    }

    /// Internal. Returns the supervisor of the tasks that reach and accept other members.
    #[doc(hidden)]
    pub fn supervisor(&self) -> &Supervisor {
        &self.0.supervisor
    }

    /// Returns the transport for raft's thread.
    pub fn transport(&self) -> PeerTransport {
        PeerTransport(self.clone())
    }

    /// Sets the receiver of messages; see [`Peers::attach`].
    pub(crate) fn attach_local(&self, local: Arc<dyn Local>) {
        let attached = self.0.local.set(local);
        assert!(attached.is_ok(), "one member has one set of peers");
    }

    /// Sets the object that answers the calls of others. May be called once.
    pub fn answer_calls(&self, calls: Arc<dyn Calls>) {
        let set = self.0.calls.set(calls);
        assert!(set.is_ok(), "calls are answered in one place");
    }

    /// Sets the other members, with their ids and URLs. Members that are not listed are forgotten.
    pub fn set_members(&self, members: &[(u64, Vec<String>)]) {
        let index = self.0.directory.lock().applied_index();
        self.set_members_at(index, members);
    }

    /// Sets the members as of an applied index. Members that have applied less learn them from this
    /// one.
    pub fn set_members_at(&self, applied_index: u64, members: &[(u64, Vec<String>)]) {
        let mut directory = self.0.directory.lock();
        directory.set_applied(MemberList { index: applied_index, urls: members.iter().cloned().collect() });
        self.follow(&directory);
    }

    /// Sets the names of members for the log, by id. Unknown members and empty names are ignored.
    pub fn set_names<'a>(&self, names: impl IntoIterator<Item = (u64, &'a str)>) {
        let members = self.0.members.read();
        for (id, name) in names {
            if !name.is_empty()
                && let Some(peer) = members.get(&id)
            {
                name.clone_into(&mut peer.name.lock());
            }
        }
    }

    /// Adopts the list of another member, if it is later than the known one.
    pub(super) fn receive_members(&self, list: MemberList) {
        let mut directory = self.0.directory.lock();
        if directory.receive(list) {
            self.follow(&directory);
        }
    }

    /// Connects to the members in the directory, at their current URLs, and announces the directory
    /// to them.
    fn follow(&self, directory: &Directory) {
        let own = self.0.config.identity.member_id;
        let members = directory.members();

        let mut known = self.0.members.write();
        known.retain(|id, peer| {
            let kept = members.contains_key(id);
            if !kept {
                peer.end();
            }
            kept
        });

        for (id, urls) in members.into_iter().filter(|(id, _)| *id != own) {
            match known.get(&id) {
                Some(peer) => peer.move_to(urls),
                None => drop(known.insert(id, self.begin(id, urls))),
            }
        }

        let latest = directory.latest();
        if latest.index > 0 {
            self.0.announced.send_replace(latest.encode(own));
        }
    }

    pub(super) fn begin(&self, id: u64, urls: Vec<String>) -> Arc<Peer> {
        let stats = Arc::new(PeerStats::default());
        let urls = watch::Sender::new(urls);
        let mut tasks: Vec<AbortHandle> = Vec::new();
        let queues = std::array::from_fn(|_| {
            let (stream, queue) = PeerStream::new(&self.0, id, urls.subscribe(), &stats);
            tasks.push(self.0.supervisor.needed_on(&self.0.runtime, "peer-stream", stream.run()).abort_handle());
            queue
        });

        let probe = probe(Arc::downgrade(&self.0), id, urls.subscribe(), Arc::clone(&stats));
        tasks.push(self.0.supervisor.needed_on(&self.0.runtime, "peer-probe", probe).abort_handle());

        Arc::new(Peer {
            id,
            name: Mutex::default(),
            urls,
            queues,
            stats,
            last_append: Mutex::default(),
            caller: PeerCaller::default(),
            tasks: Mutex::new(tasks),
        })
    }

    /// Sets the bytes that may wait for each connection, in place of
    /// [`QUEUE_BYTES_MAX`](super::QUEUE_BYTES_MAX).
    pub fn limit_queues(&self, bytes_max: usize) {
        self.0.queue_bytes_max.store(bytes_max, std::sync::atomic::Ordering::Relaxed);
    }

    /// Internal. Sets the bytes of the disk that the fetch of a snapshot leaves free, in place of
    /// 256 MiB. A fetch that is under way obeys from its next file on.
    #[doc(hidden)]
    pub fn keep_free(&self, bytes: u64) {
        self.0.kept_free_bytes.store(bytes, std::sync::atomic::Ordering::Relaxed);
    }

    /// Internal. Returns how far the snapshot has come, while this member fetches one.
    #[doc(hidden)]
    pub fn copying(&self) -> Option<Copying> {
        *self.0.copying.lock()
    }

    /// Returns the counters of each other member, by growing id.
    pub fn stats(&self) -> Vec<(u64, Arc<PeerStats>)> {
        let members = self.0.members.read();
        let mut stats: Vec<_> = members.values().map(|peer| (peer.id, Arc::clone(&peer.stats))).collect();
        stats.sort_unstable_by_key(|(id, _)| *id);
        stats
    }

    /// Sends a request to another member, and returns the answer.
    ///
    /// # Errors
    /// [`CallError`]. Unless it says so, it is unknown whether the request arrived.
    pub async fn call(&self, to: u64, request: Bytes, timeout: Duration) -> Result<Bytes, CallError> {
        let peer = self.0.members.read().get(&to).cloned();
        let peer = peer.ok_or_else(|| CallError::Unreachable(format!("member {to:x} is not known")))?;
        let urls = peer.urls.borrow().clone();
        peer.caller.call(&self.0.config, to, &urls, request, timeout).await
    }

    /// Ends all connections to others, and forgets these members.
    pub fn stop(&self) {
        if let Some(fetching) = self.0.fetching.lock().take() {
            fetching.abort();
        }
        for (_, peer) in self.0.members.write().drain() {
            peer.end();
        }
    }
}

/// Transport of raft's thread; see [`Peers`].
pub struct PeerTransport(Peers);

/// Sends from any thread. The member holds it, and [`Peers`] hold the member, so it does not hold
/// them.
struct Sender(Weak<PeerRegistry>);

impl SendFromAnywhere for Sender {
    fn send(&self, message: PeerMessage) {
        if let Some(registry) = self.0.upgrade() {
            registry.send([message]);
        }
    }
}

impl Transport for PeerTransport {
    fn send(&mut self, messages: Vec<PeerMessage>) {
        self.0.0.send(messages);
    }

    fn sender(&self) -> Option<Arc<dyn SendFromAnywhere>> {
        Some(Arc::new(Sender(Arc::downgrade(&self.0.0))))
    }

    fn round_trip(&self, member_id: u64) -> Option<Duration> {
        *self.0.0.stats_of(member_id)?.shortest_round_trip.lock()
    }

    fn flow_to(&self, member_id: u64) -> u64 {
        self.0.0.members.read().get(&member_id).map_or(0, |peer| peer.bulk().flow.ended_waits())
    }

    fn lacks_room_to_fetch(&self) -> bool {
        self.0.0.lacks_room.load(std::sync::atomic::Ordering::Relaxed)
    }

    fn fetch(&mut self, offer: SnapshotOffer) {
        let registry = Arc::clone(&self.0.0);
        let urls = registry.members.read().get(&offer.from).map(|peer| peer.urls.borrow().clone()).unwrap_or_default();
        let fetch = fetch::run(Arc::downgrade(&registry), offer, urls);
        let task = registry.supervisor.needed_on(&registry.runtime, "fetch-snapshot", fetch);

        if let Some(before) = registry.fetching.lock().replace(task.abort_handle()) {
            before.abort();
        }
    }
}
