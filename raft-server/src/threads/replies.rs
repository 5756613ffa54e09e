//! The way of replies from raft's threads to the tasks that wait for them.
//!
//! Several replies go to the runtime as one task, which sends them all. So a thread of the runtime
//! wakes the waiting tasks, and can run them itself while the runtime brings in its other threads.
//!
//! A single reply needs no second thread. But for each task that is woken from outside, tokio wakes
//! a sleeping worker. That one wakes another, and both contend for the lock of the I/O driver. It
//! was a fifth of the CPU of one client's put (docs/design/replication.md, "The cost of a
//! request"). So a single reply goes into a list, and a byte into a pipe that the runtime polls
//! like its sockets. The worker that waits for I/O wakes up, sends the reply, and polls the task
//! that received it.
//!
//! What must hold: a reply is sent, or dropped together with its sender, which notifies the waiting
//! task. A single reply is sent even if the runtime or the member ends first, or if the pipe fails:
//! whoever notices that sends it. The list holds at most one reply for each waiting task.

use std::io::{self, PipeWriter, Write as _};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::runtime::Handle;

type SendReply = Box<dyn FnOnce() + Send>;

/// Sends replies; see the module's essay.
pub(crate) struct Replies(Option<(Handle, Arc<ReplyList>)>);

struct ReplyList {
    /// `None`: the task that sends these replies has ended.
    list: Mutex<Option<Vec<SendReply>>>,
    /// Gets a byte when the list gets its first reply. The byte is read before the list is taken,
    /// so the pipe never holds more than two.
    bell: Arc<PipeWriter>,
}

impl Replies {
    /// Sends replies on a runtime, or without one on the thread that gives them.
    ///
    /// # Errors
    /// An error of the system, if it has no file descriptor left.
    pub(crate) fn on(runtime: Option<&Handle>) -> io::Result<Self> {
        let Some(runtime) = runtime else { return Ok(Replies(None)) };
        let (heard, bell) = io::pipe()?;
        let mut heard = {
            let _of_it = runtime.enter();
            pipe::Receiver::from_owned_fd(OwnedFd::from(heard))?
        };
        let waiting = Arc::new(ReplyList { list: Mutex::new(Some(Vec::new())), bell: Arc::new(bell) });
        let taker = Taker(Arc::downgrade(&waiting));
        tenure_tasks::spawn_on(runtime, "replies", async move {
            let mut rings = [0; 16];
            while let Ok(1..) = heard.read(&mut rings).await {
                let Some(waiting) = taker.0.upgrade() else { break };
                waiting.send_all(Last::No);
            }
        });
        Ok(Replies(Some((runtime.clone(), waiting))))
    }

    /// Returns the runtime on which replies are sent.
    pub(crate) fn runtime(&self) -> Option<&Handle> {
        self.0.as_ref().map(|(runtime, _)| runtime)
    }

    /// Takes a function that sends `replies` replies.
    pub(crate) fn give(&self, replies: usize, send: impl FnOnce() + Send + 'static) {
        match &self.0 {
            // If the runtime drops the task, the senders are dropped too, and the waiting tasks
            // notice.
            Some((runtime, _)) if replies > 1 => {
                drop(tenure_tasks::spawn_on(runtime, "replies", async move { send() }))
            }
            Some((_, waiting)) if replies == 1 => waiting.give(send),
            _ => send(),
        }
    }
}

impl Drop for Replies {
    /// Sends what is left, and ends the task.
    fn drop(&mut self) {
        if let Some((_, waiting)) = self.0.take() {
            waiting.send_all(Last::Yes);
            let bell = Arc::clone(&waiting.bell);
            drop(waiting);
            let _ = ring(&bell);
        }
    }
}

/// State of the list after its replies were taken.
#[derive(PartialEq, Eq)]
enum Last {
    No,
    Yes,
}

impl ReplyList {
    fn give(&self, send: impl FnOnce() + Send + 'static) {
        let mut list = self.list.lock();
        let Some(replies) = &mut *list else {
            drop(list);
            return send();
        };
        let is_first = replies.is_empty();
        replies.push(Box::new(send));
        drop(list);
        if is_first && ring(&self.bell).is_err() {
            self.send_all(Last::No);
        }
    }

    fn send_all(&self, last: Last) {
        let replies = {
            let mut list = self.list.lock();
            if last == Last::Yes { list.take() } else { list.as_mut().map(std::mem::take) }
        };
        replies.into_iter().flatten().for_each(|reply| reply());
    }
}

fn ring(mut bell: &PipeWriter) -> io::Result<usize> {
    bell.write(&[0])
}

/// Held by the task that sends replies, and dropped with it.
struct Taker(Weak<ReplyList>);

impl Drop for Taker {
    fn drop(&mut self) {
        if let Some(waiting) = self.0.upgrade() {
            waiting.send_all(Last::Yes);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, channel};

    use tokio::runtime::{Builder, Runtime};

    use super::*;

    fn runtime() -> Runtime {
        Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
    }

    /// Gives replies whose sending can be observed: the receiver gets the name of the thread that
    /// did it.
    fn give(replies: &Replies, count: usize) -> Receiver<Option<String>> {
        let (sender, sent) = channel();
        replies.give(count, move || sender.send(std::thread::current().name().map(str::to_owned)).unwrap());
        sent
    }

    #[test]
    fn one_and_several_are_sent_on_the_runtime() {
        let runtime = runtime();
        let replies = Replies::on(Some(runtime.handle())).unwrap();
        for count in [1, 2, 1, 1, 5] {
            let on = give(&replies, count).recv().unwrap();
            assert_ne!(on.as_deref(), std::thread::current().name(), "{count}");
        }
        let many: Vec<_> = (0..1_000).map(|_| give(&replies, 1)).collect();
        many.into_iter().for_each(|sent| drop(sent.recv().unwrap()));
    }

    #[test]
    fn without_a_runtime_they_are_sent_where_they_are_given() {
        let here = std::thread::current().name().map(str::to_owned);
        assert_eq!(give(&Replies::on(None).unwrap(), 1).try_recv(), Ok(here.clone()));

        let runtime = runtime();
        let replies = Replies::on(Some(runtime.handle())).unwrap();
        drop(runtime);
        assert_eq!(give(&replies, 1).try_recv(), Ok(here));
        assert!(give(&replies, 2).recv().is_err(), "dropped, with its sender");
    }

    /// Whether the runtime or the member ends first, every reply is sent.
    #[test]
    fn what_nobody_has_taken_is_sent_at_the_end() {
        for member_first in [false, true] {
            let idle = Builder::new_current_thread().enable_all().build().unwrap();
            let replies = Replies::on(Some(idle.handle())).unwrap();
            let sent = give(&replies, 1);
            sent.try_recv().unwrap_err();
            if member_first {
                drop(replies);
            } else {
                drop(idle);
            }
            sent.try_recv().unwrap();
        }
    }

    #[test]
    fn the_task_ends_with_the_member() {
        let runtime = runtime();
        let replies = Replies::on(Some(runtime.handle())).unwrap();
        let waiting = Arc::downgrade(&replies.0.as_ref().unwrap().1);
        give(&replies, 1).recv().unwrap();
        drop(replies);
        while runtime.metrics().num_alive_tasks() > 0 {
            std::thread::yield_now();
        }
        assert!(waiting.upgrade().is_none());
    }
}
