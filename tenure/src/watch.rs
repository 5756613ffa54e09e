//! How the events of a watch get to the host.
//!
//! `apply` wakes the host's task itself, which then takes the events out of the watcher's queue. A
//! task of the member in between would cost each event a further change of threads.
//!
//! What must hold: the host owns nothing of the member. So a task of the member keeps the watcher,
//! and the host reaches the watcher only in calls. A replay is such a call, so it ends and frees
//! its turn even if the host stops reading.

use std::sync::{Arc, Weak};

use futures::stream::{self, BoxStream, StreamExt as _};
use tenure_cell::client::{Client as CellClient, WatchEvent, WatchOptions, Watcher as CellWatcher};
use tenure_cell::error::CellError;
use tenure_cell::{Cell, Tenant};
use tokio::sync::Notify;

use crate::error::{Error, Result};
use crate::followed::Followed;
use crate::running::{Feed, SharedMember};

/// The member's end of a watch.
struct Source {
    watcher: CellWatcher,
    followed: Followed,
    tenant: Tenant,
}

/// The host's end of a watch.
struct Reader {
    member: Arc<SharedMember>,
    source: Weak<Source>,
    /// Is notified when the watcher has something to do.
    signal: Arc<Notify>,
    /// Yields the error of a watch that ends while it waits. Its task keeps `source`.
    interruption: BoxStream<'static, Result<Error>>,
}

/// Begins a watch before it returns, so that the watch has the caller's next write.
pub(crate) fn begin(
    member: &Arc<SharedMember>,
    followed: &Followed,
    options: WatchOptions,
) -> Result<BoxStream<'static, Result<Vec<WatchEvent>>>> {
    let mut begun = Ok(Default::default());
    let interruption = member.stream(|cell, feed| {
        let source = Source::begin(&cell, followed.clone(), options);
        begun = source.as_ref().map(|source| (Arc::downgrade(source), source.watcher.signal())).map_err(Error::clone);
        async move { source?.keep(cell, feed).await }
    });

    let (source, signal) = begun?;
    let reader = Reader { member: Arc::clone(member), source, signal, interruption };
    Ok(stream::try_unfold(reader, async |mut reader| Ok(Some((reader.next().await?, reader)))).boxed())
}

impl Source {
    fn begin(cell: &Cell, followed: Followed, options: WatchOptions) -> Result<Arc<Self>> {
        let tenant = followed.local(cell)?;
        let watcher = CellClient::new(tenant.clone()).watch(options).map_err(Error::of)?;
        Ok(Arc::new(Source { watcher, followed, tenant }))
    }

    /// Keeps the watcher after an interruption too, because its queue may still have events.
    async fn keep(self: Arc<Self>, cell: Cell, feed: Feed<Error>) -> Result<()> {
        let error = Error::of(self.watcher.interrupted().await);
        feed.send(self.followed.explain(&cell, &self.tenant, error).await).await?;
        std::future::pending().await
    }

    async fn next_unless_idle(&self, cell: &Cell) -> Result<Option<Vec<WatchEvent>>> {
        match self.watcher.next_unless_idle().await {
            Ok(events) => Ok(events),
            Err(error) => Err(self.followed.explain(cell, &self.tenant, Error::of(error)).await),
        }
    }
}

impl Reader {
    async fn next(&mut self) -> Result<Vec<WatchEvent>> {
        loop {
            let source = &self.source;
            let take = |cell: Cell| {
                let source = source.upgrade();
                async move { source.ok_or_else(stopped)?.next_unless_idle(&cell).await }
            };
            if let Some(events) = self.member.call_locally(take).await? {
                return Ok(events);
            }

            tokio::select! {
                biased;
                () = self.signal.notified() => {}
                interruption = self.interruption.next() => return Err(interruption.ok_or_else(stopped)??),
            }
        }
    }
}

fn stopped() -> Error {
    Error::of(CellError::Stopped)
}
