//! The task that ends a member after a fault, or after a panic of work that the member needs.
//!
//! `tenured` exits then. A program that embeds the member may go on, so raft is stopped here: a
//! member that ends no lease, for instance, must not lead.

use std::sync::Weak;

use futures::future::select_all;
use tenure_storage::{FaultCause, FaultKind};
use tenure_tasks::Supervisor;

use crate::member::inner::Inner;

pub(crate) async fn end_on_failure(cell: Weak<Inner>) {
    let Some(member) = cell.upgrade() else { return };
    let parts = [&member.supervisor, member.raft.supervisor(), member.peers.supervisor()].map(Supervisor::clone);
    let failure = member.failure.clone();
    let mut cause = member.failure.cause.subscribe();
    drop(member);

    let panic = select_all(parts.each_ref().map(|part| Box::pin(part.failed())));
    tokio::select! {
        (panicked, ..) = panic => failure.report(FaultCause::new(FaultKind::Other, panicked)),
        _ = cause.wait_for(Option::is_some) => {}
    }

    if let Some(member) = cell.upgrade() {
        member.raft.request_stop();
    }
}

#[cfg(test)]
mod tests {
    use tenure_storage::{Command, PutRequest};
    use tokio::runtime::Handle;

    use crate::data_dir::DataDir;
    use crate::testing::TestCell;

    #[tokio::test]
    async fn a_panic_of_needed_work_ends_the_member_and_not_the_process() {
        for part in 0..3 {
            let test = TestCell::open().await;
            let member = &test.cell().0;
            let supervisor = [&member.supervisor, member.raft.supervisor(), member.peers.supervisor()][part];
            supervisor.needed_on(&Handle::current(), "leases", async { panic!("planted") });
            assert_eq!(&*test.cell().failed().await, "the task leases panicked: planted");
            assert!(test.tenant("other").propose(Command::Put(PutRequest::new("key", "value"))).await.is_err());
            test.cell().stop().await;
        }
    }

    // A panic may quote a client's key, and all members may have the same panic.
    #[tokio::test]
    async fn a_panic_is_no_damage_whatever_it_says() {
        let test = TestCell::open().await;
        let member = &test.cell().0;
        member.supervisor.needed_on(&Handle::current(), "leases", async { panic!("Corruption: a key") });
        assert!(!test.cell().failure().await.kind.is_damage());
        assert!(!DataDir::is_marked(member.data_dir.path()));
        test.cell().stop().await;
    }
}
