//! The arrivals and departures of tenants.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::stream::{BoxStream, Stream, StreamExt as _};
use tenure_cell::Cell;
use tokio::time::sleep;

use crate::error::{ErrorKind, Result};
use crate::followed::Followed;
use crate::running::{Feed, RETRY_PAUSE};
use crate::store::Tenure;

/// What a [`TenantWatcher`] tells, with the tenant's name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TenantEvent {
    /// The tenant exists. [`Tenure::client`] returns its client.
    Arrived(String),
    /// The tenant was deleted.
    Left(String),
}

impl Tenure {
    /// Tells of each tenant that exists, and then of those that arrive and leave, at any member.
    ///
    /// A tenant that takes a deleted one's name arrives after that one has left. A restore in place
    /// is no event, and a tenant that comes and goes quickly may be left out. A member that is cut
    /// off tells nothing until it is back, which [`Tenure::status`] shows.
    ///
    /// ```
    /// # async fn run(store: tenure::Tenure) -> tenure::Result<()> {
    /// let mut tenants = store.watch_tenants();
    /// while let Some(event) = tenants.next().await {
    ///     match event? {
    ///         tenure::TenantEvent::Arrived(name) => println!("start the controllers of {name}"),
    ///         tenure::TenantEvent::Left(name) => println!("stop the controllers of {name}"),
    ///         _ => {}
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub fn watch_tenants(&self) -> TenantWatcher {
        TenantWatcher(self.0.stream(|cell, feed| Source { cell, feed, told: BTreeMap::new() }.run()))
    }
}

/// The member's end of the stream.
struct Source {
    cell: Cell,
    feed: Feed<TenantEvent>,
    /// The tenants that have arrived and not left, by their names.
    told: BTreeMap<String, Followed>,
}

impl Source {
    async fn run(mut self) -> Result<()> {
        let mut changed = self.cell.tenants_changed();
        let mut made = self.cell.tenants_made();
        loop {
            let is_certain = self.tell_departures().await?;
            self.tell_arrivals().await?;

            // Each round visits all tenants, so the changes of this pause share one.
            sleep(RETRY_PAUSE).await;
            if is_certain {
                tokio::select! {
                    _ = changed.changed() => {}
                    _ = made.changed() => {}
                }
            }
        }
    }

    /// Returns false if a tenant is missing, and no majority says whether that is for good.
    async fn tell_departures(&mut self) -> Result<bool> {
        let missing = self.told.values().filter(|followed| followed.local(&self.cell).is_err());
        for followed in Vec::from_iter(missing.cloned()) {
            // A tenant is also missing for a moment of its restore.
            match followed.find(&self.cell).await {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::TenantNotFound => {
                    self.told.remove(&*followed.name);
                    self.feed.send(TenantEvent::Left(followed.name.to_string())).await?;
                }
                Err(error) if error.may_pass() => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    async fn tell_arrivals(&mut self) -> Result<()> {
        for name in self.cell.tenant_names() {
            if !self.told.contains_key(&name)
                && let Some(tenant) = self.cell.tenant(&name)
            {
                self.told.insert(name.clone(), Followed::new(&tenant));
                self.feed.send(TenantEvent::Arrived(name)).await?;
            }
        }
        Ok(())
    }
}

/// The [`TenantEvent`]s of a store, as a `futures::Stream`. It ends only with the member.
pub struct TenantWatcher(BoxStream<'static, Result<TenantEvent>>);

impl TenantWatcher {
    /// Waits for the next item. A cancelled call loses nothing.
    pub async fn next(&mut self) -> Option<Result<TenantEvent>> {
        self.0.next().await
    }
}

impl Stream for TenantWatcher {
    type Item = Result<TenantEvent>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl fmt::Debug for TenantWatcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TenantWatcher")
    }
}
