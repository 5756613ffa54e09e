//! A network inside one process, for tests and simulations. Members can be cut off and connected
//! again.

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

use super::interface::{FetchEnd, Local, PeerMessage, SendFromAnywhere, Transport};
use crate::snapshot::SnapshotOffer;

/// Delivers each message at once, on the sender's thread, into the receiver's queue, which is
/// limited. Clones are the same network.
#[derive(Clone, Default)]
pub struct Network {
    connections: Arc<Mutex<Connections>>,
}

#[derive(Default)]
struct Connections {
    members: HashMap<u64, Arc<dyn Local>>,
    cut: HashSet<u64>,
}

impl Network {
    /// Returns the transport of member `id`.
    pub fn endpoint(&self, id: u64) -> Endpoint {
        Endpoint { id, network: self.clone() }
    }

    /// See [`Network::connect`].
    pub(crate) fn connect_local(&self, id: u64, local: Arc<dyn Local>) {
        self.connections.lock().members.insert(id, local);
    }

    /// Drops everything to and from the member until [`Network::heal`].
    pub fn cut(&self, id: u64) {
        self.connections.lock().cut.insert(id);
    }

    pub fn heal(&self, id: u64) {
        self.connections.lock().cut.remove(&id);
    }

    /// Forgets the member, and with it its handle.
    pub fn disconnect(&self, id: u64) {
        self.connections.lock().members.remove(&id);
    }

    fn reach(&self, from: u64, to: u64) -> Option<Arc<dyn Local>> {
        let connections = self.connections.lock();
        let cut = connections.cut.contains(&from) || connections.cut.contains(&to);
        if cut { None } else { connections.members.get(&to).cloned() }
    }
}

/// The side of one member of a [`Network`].
pub struct Endpoint {
    id: u64,
    network: Network,
}

impl Transport for Endpoint {
    fn send(&mut self, messages: Vec<PeerMessage>) {
        messages.into_iter().for_each(|message| SendFromAnywhere::send(self, message));
    }

    fn sender(&self) -> Option<Arc<dyn SendFromAnywhere>> {
        Some(Arc::new(self.network.endpoint(self.id)))
    }

    /// Copies the directory, on a thread of its own.
    fn fetch(&mut self, offer: SnapshotOffer) {
        let (peer, at) = (self.network.reach(self.id, offer.from), offer.at);
        let source = peer.as_ref().and_then(|peer| peer.outgoing_snapshot(at));
        let Some(own) = self.network.connections.lock().members.get(&self.id).cloned() else { return };
        let started = tenure_tasks::spawn_thread("fetch-snapshot", move || {
            let copied = source.is_some_and(|source| copy(&source.path, &offer.path).is_ok());
            if let (FetchEnd::Refused, Some(peer)) = (own.snapshot_fetched(offer, copied.then(Default::default)), peer)
            {
                peer.snapshot_refused(at);
            }
        });
        started.expect("a network in memory is for tests, which get their threads");
    }
}

impl SendFromAnywhere for Endpoint {
    fn send(&self, message: PeerMessage) {
        if let Some(member) = self.network.reach(self.id, message.to()) {
            member.deliver(vec![message]);
        }
    }
}

pub(crate) fn copy(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(to)?;
    for file in std::fs::read_dir(from)? {
        let file = file?;
        std::fs::copy(file.path(), to.join(file.file_name()))?;
    }
    Ok(())
}
