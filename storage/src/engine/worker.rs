//! Background thread that works on request.

use std::io;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;

use tenure_tasks::Supervisor;

/// The thread. Dropping it disconnects the thread's receiver, and waits until the thread has ended.
pub(super) struct Worker {
    /// Holds one message, which covers all requests until it is received.
    asks: Option<SyncSender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Worker {
    /// Runs `work` on a thread with this name.
    pub(super) fn start(
        supervisor: &Supervisor,
        name: &str,
        work: impl FnOnce(&Receiver<()>) + Send + 'static,
    ) -> io::Result<Self> {
        let (asks, asked) = sync_channel(1);
        let thread = supervisor.needed_thread(name, move || work(&asked))?;
        Ok(Worker { asks: Some(asks), thread: Some(thread) })
    }

    /// Requests work that starts after this call. Never waits.
    pub(super) fn ask(&self) {
        if let Some(asks) = &self.asks {
            // Fails if a request is already waiting, or if the thread has ended.
            let _ = asks.try_send(());
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        drop(self.asks.take());
        if let Some(thread) = self.thread.take() {
            // The supervisor has the panic, if there was one.
            let _ = thread.join();
        }
    }
}
