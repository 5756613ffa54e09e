//! A member that runs, and how it stops.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;

use super::settings::Builder;
use crate::net::listener::Stop;
use crate::net::roll::time_for_balancers;
use tenure_cell::Cell;
use tenure_cell::client::Client;

/// Time that a removed member has for its last responses. It gets no further entries, so a request
/// that needs one would wait until its client gives up. A client repeats a cut read at
/// another member.
const REMOVED_GRACE: Duration = Duration::from_secs(1);

/// A running member: the store and its listeners.
pub struct Tenure {
    /// The listeners' `Separation` follows it while this holds it.
    pub(super) cell: Arc<Cell>,
    pub(super) addresses: Vec<SocketAddr>,
    pub(super) serving: JoinSet<()>,
    pub(super) stop: watch::Sender<Stop>,
    pub(super) observed: LastListeners,
    /// Serves other members.
    pub(super) peer_serving: JoinSet<()>,
    pub(super) shutdown_delay: Option<Duration>,
}

/// The listeners for metrics. They stop after the others, because a full member needs a minute to
/// send its clients away, and must not look down meanwhile.
pub(super) struct LastListeners {
    pub(super) serving: JoinSet<()>,
    pub(super) stop: watch::Sender<Stop>,
}

impl LastListeners {
    pub(super) fn new() -> Self {
        LastListeners { serving: JoinSet::new(), stop: watch::Sender::new(Stop::NotYet) }
    }

    async fn cut(mut self) {
        self.stop.send_replace(Stop::Cut);
        while self.serving.join_next().await.is_some() {}
    }
}

impl Tenure {
    /// Returns etcd's defaults, without a listener.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Returns the in-process client of a tenant, or `None` if there is no such tenant.
    pub fn client(&self, tenant: &str) -> Option<Client> {
        self.cell.tenant(tenant).map(Client::new)
    }

    /// Returns the store, with its tenants and its state.
    pub fn cell(&self) -> &Cell {
        &self.cell
    }

    /// Returns the TCP addresses of the listeners, in the order in which they were added. For port
    /// 0 it is the port that the system chose.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Stops the member. A leader hands over first. Then the member accepts no more connections,
    /// lets running requests end, and flushes all that is applied. As in etcd, open streams are cut
    /// after some seconds, and a member that was removed cuts all requests after one. The data
    /// directory is free again when all clients and watchers are dropped too.
    pub async fn stop(self) {
        self.stop_hurried_by(std::future::pending()).await;
    }

    /// Stops as [`Tenure::stop`] does. When `hurry` ends, requests that still run are cut at once.
    pub async fn stop_hurried_by(mut self, hurry: impl Future<Output = ()>) {
        self.cell.announce_stop();
        let delay = time_for_balancers(&self.cell, self.shutdown_delay);
        let served = async { while self.serving.join_next().await.is_some() {} };
        tokio::pin!(served);

        let removed = async {
            self.cell.removed().await;
            tokio::time::sleep(REMOVED_GRACE).await;
        };
        let hurry = async {
            tokio::select! {
                () = hurry => {}
                () = removed => {}
            }
        };

        let delayed = async {
            if !delay.is_zero() {
                tracing::info!(?delay, "fail /readyz, and serve on until load balancers have noticed");
                let _ = tokio::time::timeout(delay, self.cell.removed()).await;
            }
        };
        let drained = async {
            tokio::join!(self.cell.give_up_leadership(), delayed);
            self.stop.send_replace(Stop::Drain);
            served.as_mut().await;
        };

        tokio::select! {
            () = drained => {}
            never = self.cell.stay_follower() => match never {},
            () = hurry => {
                tracing::info!("cut the requests that still run");
                self.stop.send_replace(Stop::Cut);
                served.await;
            }
        }

        self.observed.cut().await;

        // Other members are still served, so that one of them can take over.
        self.cell.stop().await;
        self.peer_serving.shutdown().await;
    }
}
