//! What all connections of one command share: a login for each cluster, and a channel for each pod.
//!
//! Only a program begins a session, because a login uses its terminal, and the channels belong to
//! one runtime. Without a session each connection is a `kubectl` of its own.
//!
//! What must hold: no two `kubectl` renew a login at the same time. A provider that gets one
//! refresh token twice ends the user's session.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, ErrorKind, IsTerminal as _};
use std::process::Stdio;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;
use tonic::transport::Channel;

use super::child::output_of;
use super::endpoint::{Kubectl, PodEndpoint};

/// Prints a line `CELL POD` for each member.
const MEMBER_LINES: &str =
    r#"--output=jsonpath={range .items[*]}{.metadata.labels.tenure\.dev/cell} {.metadata.name}{"\n"}{end}"#;

/// Prints the address and the CA of the context's cluster, and asks no server.
const SHOW_CLUSTER: [&str; 5] = ["config", "view", "--minify", "--flatten", "--output=jsonpath={.clusters[0].cluster}"];

/// Time after which a new connection logs in again, because a long command outlasts its token.
const LOGIN_KEPT_FOR: Duration = Duration::from_secs(60);

/// The same after a failure.
const FAILURE_KEPT_FOR: Duration = Duration::from_secs(10);

/// Longest wait for an API server, so that a dead cluster does not hold up the others.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

static SESSION: OnceLock<Session> = OnceLock::new();

/// The endpoints of each Cell's members, by the Cell's name.
pub type MembersByCell = BTreeMap<String, Vec<String>>;

#[derive(Default)]
struct Session {
    /// It is locked during a login, because two contexts may have one user.
    turn: Mutex<()>,
    logins: Mutex<HashMap<Kubectl, Login>>,
    /// The cluster to which each kubeconfig led at its first connection.
    clusters: Mutex<HashMap<Kubectl, Option<String>>>,
    channels: Mutex<HashMap<String, Arc<OnceCell<Channel>>>>,
}

struct Login {
    members: Result<MembersByCell, String>,
    valid_until: Instant,
}

/// Lets all connections of this process share their logins and channels.
pub fn begin() {
    SESSION.get_or_init(Session::default);
}

/// Logs in, unless that was just done, and returns the members that the cluster has listed.
pub async fn members_in(kubectl: &Kubectl) -> io::Result<MembersByCell> {
    let session = SESSION.get_or_init(Session::default);
    let kubectl = kubectl.clone();
    // The thread goes on if the caller gives up, so that the user keeps one prompt.
    spawn_blocking(move || session.log_in(&kubectl)).await?
}

/// Returns whether these are pods, and one connection is to serve for all of them.
pub(crate) fn are_shared(endpoints: &[String]) -> bool {
    SESSION.get().is_some() && endpoints.iter().all(|endpoint| PodEndpoint::parse(endpoint).is_some())
}

/// Logs in for the endpoints that are pods, unless one is connected. A person takes longer than any
/// timeout of a connection allows. A failure is left to the connection.
pub(crate) async fn log_in_for(endpoints: &[String]) {
    if SESSION.get().is_none() || endpoints.iter().any(|endpoint| is_connected(endpoint)) {
        return;
    }

    for pod in endpoints.iter().filter_map(|endpoint| PodEndpoint::parse(endpoint)) {
        let _ = members_in(&pod.kubectl).await;
    }
}

pub(crate) fn is_connected(endpoint: &str) -> bool {
    let channel = SESSION.get().and_then(|session| session.channels.lock().get(endpoint).cloned());
    channel.is_some_and(|channel| channel.initialized())
}

/// Returns the channel to a pod. Only the first caller runs `connect`.
pub(crate) async fn channel<E>(
    endpoint: &str,
    connect: impl Future<Output = Result<Channel, E>>,
) -> Result<Channel, E> {
    let Some(session) = SESSION.get() else { return connect.await };
    let shared = Arc::clone(session.channels.lock().entry(endpoint.to_string()).or_default());
    shared.get_or_try_init(|| connect).await.cloned()
}

/// Checks that the user is logged in, and that the kubeconfig still leads to the same cluster. A
/// channel dials again by itself, and nobody then asks which cell has answered.
pub(super) async fn prepare_dial(kubectl: &Kubectl) -> io::Result<()> {
    let Some(session) = SESSION.get() else { return Ok(()) };
    members_in(kubectl).await?;

    let asked = kubectl.clone();
    let cluster = spawn_blocking(move || output_of(&asked, &SHOW_CLUSTER, Stdio::null()).ok()).await?;
    if *session.clusters.lock().entry(kubectl.clone()).or_insert_with(|| cluster.clone()) != cluster {
        return Err(io::Error::other("the kubeconfig leads to another cluster than when this command began"));
    }
    Ok(())
}

impl Session {
    fn log_in(&self, kubectl: &Kubectl) -> io::Result<MembersByCell> {
        let members = self.recent(kubectl).unwrap_or_else(|| self.log_in_anew(kubectl));
        members.map_err(|text| io::Error::new(ErrorKind::NotConnected, text))
    }

    fn recent(&self, kubectl: &Kubectl) -> Option<Result<MembersByCell, String>> {
        let logins = self.logins.lock();
        let login = logins.get(kubectl)?;
        if Instant::now() < login.valid_until { Some(login.members.clone()) } else { None }
    }

    fn log_in_anew(&self, kubectl: &Kubectl) -> Result<MembersByCell, String> {
        let _turn = self.turn.lock();
        if let Some(members) = self.recent(kubectl) {
            return members;
        }

        let members = list_members(kubectl).map_err(|error| error.to_string());
        let kept_for = if members.is_ok() { LOGIN_KEPT_FOR } else { FAILURE_KEPT_FOR };
        let login = Login { members: members.clone(), valid_until: Instant::now() + kept_for };
        self.logins.lock().insert(kubectl.clone(), login);
        members
    }
}

fn list_members(kubectl: &Kubectl) -> io::Result<MembersByCell> {
    let timeout = format!("--request-timeout={}s", REQUEST_TIMEOUT.as_secs());
    let words = ["get", "pods", "--selector=tenure.dev/cell", MEMBER_LINES, &timeout];
    let began_at = Instant::now();
    let lines = match output_of(kubectl, &words, Stdio::inherit()) {
        // The time in which a person logs in counts too.
        Err(_) if began_at.elapsed() >= REQUEST_TIMEOUT && io::stderr().is_terminal() => {
            output_of(kubectl, &words, Stdio::inherit())?
        }
        listed => listed?,
    };

    let mut cells = MembersByCell::new();
    for (cell, pod) in lines.lines().filter_map(|line| line.split_once(' ')) {
        let endpoint = PodEndpoint { kubectl: kubectl.clone(), pod: pod.to_string() };
        cells.entry(cell.to_string()).or_default().push(endpoint.to_string());
    }
    Ok(cells)
}
