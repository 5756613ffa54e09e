//! Internal. Members that run as pods, reached through their cluster's API server.
//!
//! A connection is a `kubectl exec` of `tenurectl cell relay`, which joins its standard streams to
//! the member's admin socket. So logins, proxies and RBAC are those of `kubectl`, no key of the
//! cell leaves the cluster, and this crate needs no Kubernetes client.
//!
//! Life of a command:
//!
//! 1. One `kubectl` lists the pods, on the user's terminal. That is the login (`session.rs`).
//! 2. The first pod that answers gets the cell's one connection (`stream.rs`). It relays the calls
//!    for the other members.
//! 3. Each `kubectl` ends with this process, and so do its plugins (`child.rs`).
//!
//! What must hold: an endpoint names its kubeconfig and its context, so that a change of the
//! current ones leads no command to another cluster. The file itself may be replaced, so
//! `fleet/identity.rs` checks which cell has answered.

mod child;
mod endpoint;
pub mod session;
mod stream;

pub use self::child::output_of;
pub use self::endpoint::{Kubectl, PodEndpoint, SCHEME};
pub use self::stream::GREETING;
pub(crate) use self::stream::{advice, dial};
