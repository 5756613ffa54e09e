//! The leaders of an election, one after the other.

use std::convert::Infallible;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::TryFutureExt as _;
use futures::stream::{BoxStream, Stream, StreamExt as _};
use tenure_cell::client::KeyValue;
use tenure_cell::error::CellError;
use tenure_cell::{Cell, Tenant};

use crate::candidates::Candidates;
use crate::client::Client;
use crate::error::{Error, ErrorKind, Result};
use crate::followed::Followed;
use crate::majority::{await_set_up, is_cut_off};
use crate::running::{Feed, RETRY_PAUSE};

impl Client {
    /// Follows the election or the lock `name`. The first item is what [`Client::leader`] returns,
    /// and each change is a further one. `None`: nobody leads, or this member is cut off and cannot
    /// know. The stream goes on after an outage, a compaction and a restore.
    ///
    /// It may leave out a leader who is gone again before the member has looked.
    ///
    /// ```
    /// # async fn run(client: tenure::Client) -> tenure::Result<()> {
    /// let mut leaders = client.leaders("/scheduler");
    /// while let Some(leader) = leaders.next().await {
    ///     match leader? {
    ///         Some(leader) => println!("{:?} schedules", leader.value),
    ///         None => println!("no scheduler is known"),
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub fn leaders(&self, name: impl AsRef<[u8]>) -> Leaders {
        let name = Bytes::copy_from_slice(name.as_ref());
        Leaders(self.member.stream(|cell, feed| Observer { name, feed, told: None }.run(cell, self.tenant.clone())))
    }
}

/// The member's end of the stream.
struct Observer {
    name: Bytes,
    feed: Feed<Option<KeyValue>>,
    /// The last item, if there was one.
    told: Option<Option<KeyValue>>,
}

impl Observer {
    async fn run(mut self, cell: Cell, followed: Followed) -> Result<()> {
        loop {
            let error = match await_set_up(&cell).and_then(|()| followed.find(&cell)).await {
                Ok(tenant) => {
                    let Err(error) = self.observe(&cell, &tenant).await;
                    followed.explain(&cell, &tenant, error).await
                }
                Err(error) => error,
            };
            if error.may_pass() {
                self.tell(None).await?;
                tokio::time::sleep(RETRY_PAUSE).await;
            } else if error.kind() != ErrorKind::Compacted {
                return Err(error);
            }
        }
    }

    async fn observe(&mut self, cell: &Cell, tenant: &Tenant) -> Result<Infallible> {
        // Some stalls let a read through, and would end the watch again at once.
        if self.told == Some(None) && is_cut_off(cell) {
            return Err(Error::of(CellError::NoLeader));
        }

        let candidates = Candidates::new(tenant.clone(), &self.name)?;
        loop {
            let (leader, revision) = candidates.leader().await?;
            self.tell(leader).await?;
            candidates.change_after(revision).await?;
        }
    }

    async fn tell(&mut self, leader: Option<KeyValue>) -> Result<()> {
        if self.told.as_ref() == Some(&leader) {
            return Ok(());
        }
        self.told = Some(leader.clone());
        self.feed.send(leader).await
    }
}

/// The leaders of an election, as a `futures::Stream`. It ends only after an error that does not
/// pass, such as the deletion of the tenant, its limit of watchers, or the end of the member.
pub struct Leaders(BoxStream<'static, Result<Option<KeyValue>>>);

impl Leaders {
    /// Waits for the next item. A cancelled call loses nothing.
    pub async fn next(&mut self) -> Option<Result<Option<KeyValue>>> {
        self.0.next().await
    }
}

impl Stream for Leaders {
    type Item = Result<Option<KeyValue>>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl fmt::Debug for Leaders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Leaders")
    }
}
