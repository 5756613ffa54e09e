//! A list and its watch in one stream.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::stream::{BoxStream, Stream, StreamExt as _};
use tenure_cell::client::{Client as CellClient, KeyValue, RangeResult, WatchEvent, WatchOptions};
use tenure_cell::error::CellError;
use tenure_cell::{Cell, Tenant};
use tenure_storage::{EventKind, KeyRange};

use crate::client::Client;
use crate::error::{Error, ErrorKind, Result};
use crate::followed::Followed;
use crate::majority::is_cut_off;
use crate::running::{Feed, RETRY_PAUSE};

/// What a [`Mirror`] tells of its range.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Update {
    /// All keys of the range, in place of everything that was told before.
    Reset(RangeResult),
    /// The next changes, of whole revisions.
    Events(Vec<WatchEvent>),
    /// This member is cut off or overloaded, so what was told may be old. A `Reset` follows when
    /// the member is back.
    Stale,
    /// All keys of the range in this member's own copy, which may be old. It comes only first, and
    /// only after [`open_without_majority`](crate::Builder::open_without_majority). A `Reset`
    /// follows when the member has a majority.
    Local(RangeResult),
}

impl Update {
    /// Brings a copy of the range up to date. [`Client::mirror`] has an example.
    pub fn apply_to(self, copy: &mut BTreeMap<Bytes, KeyValue>) {
        match self {
            Update::Reset(all) | Update::Local(all) => {
                *copy = all.kvs.into_iter().map(|kv| (kv.key.clone(), kv)).collect();
            }
            Update::Events(events) => {
                for WatchEvent { kind, kv, .. } in events {
                    // Also before a put, because the map's old key shares the old value's memory.
                    copy.remove(&kv.key);
                    if kind == EventKind::Put {
                        copy.insert(kv.key.clone(), kv);
                    }
                }
            }
            Update::Stale => {}
        }
    }
}

impl Client {
    /// Lists a range and then watches it, as a controller does. It lists again by itself after a
    /// compaction that overtakes it, after a restore, and when a member that was cut off is back.
    ///
    /// ```
    /// # async fn run(client: tenure::Client) -> tenure::Result<()> {
    /// let mut pods = std::collections::BTreeMap::new();
    /// let mut mirror = client.mirror(tenure::KeyRange::prefix("/pods/"));
    /// while let Some(update) = mirror.next().await {
    ///     update?.apply_to(&mut pods);
    ///     println!("{} pods", pods.len());
    /// }
    /// # Ok(()) }
    /// ```
    pub fn mirror(&self, range: KeyRange) -> Mirror {
        let told = if self.member.serves_own_copy() { Told::Nothing } else { Told::Newest };
        Mirror(self.member.stream(|cell, feed| Source { range, feed, told }.run(cell, self.tenant.clone())))
    }
}

/// The member's end of a mirror.
struct Source {
    range: KeyRange,
    feed: Feed<Update>,
    told: Told,
}

/// What the host takes its copy for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Told {
    /// It has none yet, and would take the member's own.
    Nothing,
    Newest,
    Stale,
}

impl Source {
    async fn run(mut self, cell: Cell, followed: Followed) -> Result<()> {
        loop {
            let error = match followed.find(&cell).await {
                Ok(tenant) => {
                    let Err(error) = self.list_and_watch(&cell, &tenant).await;
                    followed.explain(&cell, &tenant, error).await
                }
                Err(error) => error,
            };
            if error.may_pass() {
                self.tell_stale(&cell, &followed).await?;
                tokio::time::sleep(RETRY_PAUSE).await;
            } else if error.kind() != ErrorKind::Compacted {
                return Err(error);
            }
        }
    }

    async fn tell_stale(&mut self, cell: &Cell, followed: &Followed) -> Result<()> {
        let update = match self.told {
            Told::Stale => return Ok(()),
            Told::Newest => Update::Stale,
            Told::Nothing => {
                // The next attempt meets an error that lasts, or comes here again.
                let Ok(tenant) = followed.local(cell) else { return Ok(()) };
                match CellClient::new(tenant).range_local(self.range.clone().into()).await.map_err(Error::of) {
                    Ok(own) => Update::Local(own),
                    Err(error) if error.may_pass() || error.kind() == ErrorKind::TenantNotFound => return Ok(()),
                    Err(error) => return Err(error),
                }
            }
        };
        self.told = Told::Stale;
        self.feed.send(update).await
    }

    async fn list_and_watch(&mut self, cell: &Cell, tenant: &Tenant) -> Result<std::convert::Infallible> {
        // Some stalls let a list through, and would end the watch again at once.
        if self.told != Told::Newest && is_cut_off(cell) {
            return Err(Error::of(CellError::NoLeader));
        }
        let client = CellClient::new(tenant.clone());
        let all = client.range(self.range.clone().into()).await.map_err(Error::of)?;
        let mut watcher = client.watch(WatchOptions::new(self.range.clone()).after(all.revision)).map_err(Error::of)?;
        self.told = Told::Newest;
        self.feed.send(Update::Reset(all)).await?;
        loop {
            self.feed.send(Update::Events(watcher.next().await.map_err(Error::of)?)).await?;
        }
    }
}

/// The [`Update`]s of a range, as a `futures::Stream`. It ends only after an error that does not
/// pass, such as the deletion of the tenant, its limit of watchers, or the end of the member.
pub struct Mirror(BoxStream<'static, Result<Update>>);

impl Mirror {
    /// Waits for the next item. A cancelled call loses nothing.
    pub async fn next(&mut self) -> Option<Result<Update>> {
        self.0.next().await
    }
}

impl Stream for Mirror {
    type Item = Result<Update>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl fmt::Debug for Mirror {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Mirror")
    }
}
