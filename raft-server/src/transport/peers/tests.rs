//! Streams over connections that break, and the cost of a member that does not read.
//!
//! A killed member is dialled many times a second while it is away, and each attempt may break
//! anywhere. One attempt of hundreds never ended, and its stream was silent for ever: a member
//! without heartbeats, a group without votes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use raft::eraftpb::MessageType;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};

use super::fetch::{AttemptError, attempt};
use super::registry::is_bulk;
use super::{PeerIdentity, Peers, PeersConfig, QUEUE_BYTES_MAX, QUEUE_MESSAGES_MAX, serve};
use crate::config::Config;
use crate::position::{Conf, Position};
use crate::snapshot::{OutgoingSnapshot, SnapshotOffer};
use crate::tests::{PATIENCE, until};
use crate::transport::{Local, Message, PeerMessage, Transport as _};

/// Members that connect to another one at the same time.
const MEMBERS: u64 = 40;

/// Connections that break before they get through.
const BROKEN: usize = 800;

const RECEIVER: u64 = 1_000_000;

/// Reports the senders of messages, and the members that are reported as unreachable.
struct Ear {
    heard: UnboundedSender<u64>,
    unreachable: UnboundedSender<u64>,
}

/// Attaches an [`Ear`] to these peers. Returns its two reports.
fn listen(peers: &Peers) -> [UnboundedReceiver<u64>; 2] {
    let ((heard, hears), (unreachable, reported)) = (mpsc::unbounded_channel(), mpsc::unbounded_channel());
    assert!(peers.0.local.set(Arc::new(Ear { heard, unreachable })).is_ok());
    [hears, reported]
}

impl Local for Ear {
    fn deliver(&self, messages: Vec<PeerMessage>) {
        for message in messages {
            let _ = self.heard.send(message.from());
        }
    }

    fn outgoing_snapshot(&self, _: Position) -> Option<Arc<OutgoingSnapshot>> {
        None
    }

    fn snapshot_fetched(&self, _: SnapshotOffer, _: Option<crate::Checksums>) -> crate::transport::FetchEnd {
        crate::transport::FetchEnd::GivenUp
    }

    fn snapshot_refused(&self, _: Position) {}

    fn report_unreachable(&self, id: u64) {
        let _ = self.unreachable.send(id);
    }

    fn report_removed(&self) {}
}

fn config(member_id: u64) -> PeersConfig {
    PeersConfig {
        identity: PeerIdentity { member_id, cluster_id: 7 },
        tls: None,
        timeout: Duration::from_secs(10),
        snapshot_bytes_per_second: 1 << 20,
    }
}

fn start(config: PeersConfig) -> Peers {
    Peers::new(config, tokio::runtime::Handle::current())
}

fn peers(member_id: u64) -> Peers {
    start(config(member_id))
}

/// Breaks the first connections, at once or after some bytes; then lets all through.
async fn break_and_pass(door: TcpListener, onward: std::net::SocketAddr) {
    for number in 0.. {
        let (mut near, _) = door.accept().await.unwrap();
        tokio::spawn(async move {
            if number < BROKEN {
                let mut heard = vec![0; [0, 1, 24, 60, 100, 150, 250, 400][number % 8]];
                if !number.is_multiple_of(3) && !heard.is_empty() {
                    let _ = near.read_exact(&mut heard).await;
                }
                if number.is_multiple_of(2) {
                    let _ = near.set_zero_linger();
                }
                return;
            }
            let mut far = TcpStream::connect(onward).await.unwrap();
            let _ = copy_bidirectional(&mut near, &mut far).await;
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_come_through_once_the_way_is_free() {
    let (address, mut heard) = listening(&peers(RECEIVER)).await;
    let address = address.trim_start_matches("http://").parse().unwrap();
    let door = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", door.local_addr().unwrap());
    tokio::spawn(break_and_pass(door, address));

    let senders: Vec<_> = (1..=MEMBERS).map(peers).collect();
    for sender in &senders {
        sender.set_members(&[(RECEIVER, vec![url.clone()])]);
    }
    let mut missing: std::collections::BTreeSet<u64> = (1..=MEMBERS).collect();
    let all_heard = async {
        let mut turn = tokio::time::interval(Duration::from_millis(50));
        while !missing.is_empty() {
            tokio::select! {
                from = heard.recv() => drop(missing.remove(&from.unwrap())),
                _ = turn.tick() => for (id, sender) in (1..).zip(&senders) {
                    sender.transport().send(vec![message(id, RECEIVER, MessageType::MsgHeartbeat)]);
                }
            }
        }
    };
    let all_heard = tokio::time::timeout(PATIENCE, all_heard).await;
    assert!(all_heard.is_ok(), "never heard of {missing:?}");
}

/// Passes 2 MB a second onward, with small buffers, and all that comes back.
async fn throttle(door: TcpListener, onward: std::net::SocketAddr) {
    loop {
        let (mut near_in, mut near_out) = door.accept().await.unwrap().0.into_split();
        let (mut far_in, mut far_out) = TcpStream::connect(onward).await.unwrap().into_split();
        tokio::spawn(async move { tokio::io::copy(&mut far_in, &mut near_out).await });
        tokio::spawn(async move {
            let (mut buffer, mut turn) = (vec![0; 20_000], tokio::time::interval(Duration::from_millis(10)));
            while let Ok(count @ 1..) = near_in.read(&mut buffer).await
                && far_out.write_all(&buffer[..count]).await.is_ok()
            {
                turn.tick().await;
            }
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_that_needs_several_timeouts_for_a_burst_stays_connected() {
    let (address, heard) = listening(&peers(RECEIVER)).await;
    let door = TcpSocket::new_v4().unwrap();
    door.set_recv_buffer_size(64 << 10).unwrap();
    door.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let url = format!("http://{}", door.local_addr().unwrap());
    tokio::spawn(throttle(door.listen(16).unwrap(), address.trim_start_matches("http://").parse().unwrap()));

    let sender = start(PeersConfig { timeout: Duration::from_secs(2), ..config(1) });
    sender.set_members(&[(RECEIVER, vec![url])]);
    let (_, stats) = sender.stats().remove(0);
    until(|| stats.connected_for().is_some()).await;

    let megabyte = Bytes::from(vec![0; 1 << 20]);
    sender.transport().send((0..12).map(|_| append(&megabyte)).collect());
    until(|| heard.len() == 12 || stats.disconnections() > 0).await;
    assert_eq!(stats.disconnections(), 0);
    assert!(sender.transport().flow_to(RECEIVER) > 0);
}

fn message(from: u64, to: u64, msg_type: MessageType) -> PeerMessage {
    PeerMessage::Raft(Box::new(Message { from, to, msg_type, ..Message::default() }))
}

fn heartbeat() -> PeerMessage {
    message(1, RECEIVER, MessageType::MsgHeartbeat)
}

/// Returns a message with an entry.
fn append(bytes: &Bytes) -> PeerMessage {
    let entry = raft::eraftpb::Entry { data: bytes.clone(), ..Default::default() };
    let mut message = Message { from: 1, to: RECEIVER, entries: vec![entry].into(), ..Message::default() };
    message.set_msg_type(MessageType::MsgAppend);
    PeerMessage::Raft(Box::new(message))
}

/// Returns the messages and bytes in one of the queues.
fn queued(sender: &Peers, message: &PeerMessage) -> (usize, usize) {
    let members = sender.0.members.read();
    let queue = &members[&RECEIVER].queues[usize::from(is_bulk(message))];
    (QUEUE_MESSAGES_MAX - queue.sender.capacity(), queue.bytes.load(Ordering::Relaxed))
}

/// Returns a listener that accepts connections and never reads.
async fn deaf() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (listener, url)
}

// Nothing else runs while messages are sent, so the counts are exact.
#[tokio::test]
async fn a_member_that_is_not_reached_costs_a_full_queue() {
    let (_deaf, url) = deaf().await;
    let sender = peers(1);
    let [_, mut unreachable] = listen(&sender);
    sender.set_members(&[(RECEIVER, vec![url])]);
    let mut transport = sender.transport();
    let (_, stats) = sender.stats().remove(0);
    transport.send((0..QUEUE_MESSAGES_MAX).map(|_| heartbeat()).collect());
    assert_eq!(stats.sent_failures(), 0, "they fit");
    transport.send((0..10).map(|_| heartbeat()).collect());
    assert_eq!((stats.sent_failures(), stats.heartbeats_dropped()), (10, 10));
    assert_eq!(queued(&sender, &heartbeat()).0, QUEUE_MESSAGES_MAX);
    assert!(unreachable.try_recv().is_err(), "raft repeats heartbeats by itself");

    let megabyte = Bytes::from(vec![0; 1 << 20]);
    transport.send((0..100).map(|_| append(&megabyte)).collect());
    let (messages, bytes) = queued(&sender, &append(&megabyte));
    assert_eq!(messages, QUEUE_BYTES_MAX >> 20, "a megabyte each, and a little around it");
    assert!(bytes > QUEUE_BYTES_MAX && bytes < QUEUE_BYTES_MAX + (1 << 20), "one message over the bound: {bytes}");
    assert_eq!((stats.sent_failures(), stats.heartbeats_dropped()), (10 + 100 - messages as u64, 10));
    assert_eq!(unreachable.try_recv(), Ok(RECEIVER), "raft takes entries for sent unless it is told otherwise");
}

#[tokio::test]
async fn a_member_that_does_not_read_holds_up_nobody() {
    let (deaf, url) = deaf().await;
    let sender = peers(1);
    sender.set_members(&[(RECEIVER, vec![url])]);
    let mut transport = sender.transport();
    let (_, stats) = sender.stats().remove(0);
    let _streams = [deaf.accept().await.unwrap(), deaf.accept().await.unwrap()];

    let megabyte = Bytes::from(vec![0; 1 << 20]);
    let mut sent = 0;
    until(|| {
        transport.send(vec![append(&megabyte)]);
        sent += 1;
        stats.sent_failures() >= 100
    })
    .await;
    let (messages, bytes) = queued(&sender, &append(&megabyte));
    assert!(bytes < QUEUE_BYTES_MAX + (1 << 20), "the queue is full: {bytes}");
    // One frame is being encoded, one waits for capacity on the connection, and one is partly in
    // it.
    let underway = sent - 100 - messages;
    assert!(underway <= 3, "what has left the queue: {underway} of {sent}");
    // The other stream has its own queue.
    transport.send(vec![heartbeat()]);
    assert_eq!((stats.sent_failures(), stats.heartbeats_dropped()), (100, 0));
}

/// Starts a server for a member. Returns its URL, and the senders that it hears of.
async fn listening(peers: &Peers) -> (String, UnboundedReceiver<u64>) {
    let [heard, _] = listen(peers);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(serve(vec![listener], None, peers.clone(), std::future::pending()));
    (url, heard)
}

/// Sends until the other side has heard of the sender.
async fn reaches(sender: &Peers, to: u64, heard: &mut UnboundedReceiver<u64>) {
    let from = sender.0.config.identity.member_id;
    let mut turn = tokio::time::interval(Duration::from_millis(10));
    let sent = async {
        loop {
            tokio::select! {
                of = heard.recv() => if of == Some(from) { return },
                _ = turn.tick() => {
                    sender.transport().send(vec![message(from, to, MessageType::MsgHeartbeatResponse)]);
                }
            }
        }
    };
    assert!(tokio::time::timeout(PATIENCE, sent).await.is_ok(), "{from} never reaches {to}");
}

// The rules for changes of members count connected voters as healthy.
#[tokio::test]
async fn only_the_member_itself_counts_as_connected() {
    let (_hanging, of_hanging) = deaf().await;
    let (proxy, of_proxy) = deaf().await;
    tokio::spawn(async move {
        loop {
            let (mut near, _) = proxy.accept().await.unwrap();
            let _ = near.read(&mut [0]).await;
        }
    });
    let stranger = start(PeersConfig { identity: PeerIdentity { member_id: RECEIVER, cluster_id: 8 }, ..config(0) });
    let (other, right) = (peers(2), peers(RECEIVER));
    let wrong = [
        ("a process that hangs", of_hanging),
        ("a proxy without a backend", of_proxy),
        ("a member of another cluster", listening(&stranger).await.0),
        ("another member", listening(&other).await.0),
    ];
    let (of_right, _heard) = listening(&right).await;
    for (what, url) in wrong {
        let sender = start(PeersConfig { timeout: Duration::from_millis(200), ..config(1) });
        sender.set_members(&[(RECEIVER, vec![url])]);
        let (_, stats) = sender.stats().remove(0);
        until(|| stats.sent_failures() >= 4).await;
        assert_eq!((stats.connected_for(), stats.disconnections()), (None, 0), "{what}");

        sender.set_members(&[(RECEIVER, vec![of_right.clone()])]);
        until(|| stats.connected_for().is_some()).await;
    }
}

// The member's acknowledgements went to the addresses that it knew, so it counted for nothing.
#[tokio::test]
async fn a_member_that_was_away_answers_those_who_moved_or_joined_meanwhile() {
    let [away, moved, joined] = [1, 2, 3].map(peers);
    let ((url, _heard), (of_moved, mut moved_hears), (of_joined, mut joined_hears)) =
        (listening(&away).await, listening(&moved).await, listening(&joined).await);
    let now = [(1, vec![url.clone()]), (2, vec![of_moved]), (3, vec![of_joined])];
    // Nobody listens at port 1.
    away.set_members_at(10, &[(1, vec![url]), (2, vec!["http://127.0.0.1:1".to_owned()])]);
    // The member that joined does not reach it. It hears of both from the other one.
    moved.set_members_at(20, &now);
    reaches(&away, 2, &mut moved_hears).await;
    reaches(&away, 3, &mut joined_hears).await;

    // A later change reaches it on the open connection, and through it any member that it reaches.
    let again = peers(2);
    let (url, mut hears) = listening(&again).await;
    moved.set_members_at(30, &[now[0].clone(), (2, vec![url]), now[2].clone()]);
    reaches(&away, 2, &mut hears).await;
}

// Raft reads messages that the transport drops from the disk, and sends them again.
#[test]
fn what_is_on_its_way_to_a_member_fits_into_its_queue() {
    let config = Config::new(1, "x");
    // An entry is a batch, and travels whole.
    let message_bytes_max = config.message_bytes_max.max(config.batch_bytes_max as u64);
    assert!(config.inflight_messages_max as u64 * message_bytes_max <= QUEUE_BYTES_MAX as u64 / 2);
}

/// More than any disk has.
const EXABYTE: u64 = 1 << 60;

/// Offers a snapshot. While it sends the first file, the receiver comes to need its whole disk.
struct Crowding {
    snapshot: Arc<OutgoingSnapshot>,
    receiver: Peers,
    requests: std::sync::atomic::AtomicU64,
}

impl Local for Crowding {
    fn deliver(&self, _: Vec<PeerMessage>) {}

    fn outgoing_snapshot(&self, _: Position) -> Option<Arc<OutgoingSnapshot>> {
        // The first request is for the list.
        if self.requests.fetch_add(1, Ordering::Relaxed) == 1 {
            self.receiver.keep_free(EXABYTE);
        }
        Some(Arc::clone(&self.snapshot))
    }

    fn snapshot_fetched(&self, _: SnapshotOffer, _: Option<crate::Checksums>) -> crate::transport::FetchEnd {
        crate::transport::FetchEnd::GivenUp
    }

    fn snapshot_refused(&self, _: Position) {}

    fn report_unreachable(&self, _: u64) {}

    fn report_removed(&self) {}
}

#[tokio::test]
async fn a_fetch_checks_the_room_before_each_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("out");
    std::fs::create_dir(&path).unwrap();
    for name in ["a", "b", "c"] {
        std::fs::write(path.join(name), [0; 1_000]).unwrap();
    }

    let (sender, receiver) = (peers(1), peers(RECEIVER));
    let at = Position { index: 7, term: 1 };
    let snapshot = Arc::new(OutgoingSnapshot {
        at,
        conf: Conf::default(),
        path,
        checksums: Default::default(),
        read_at: None.into(),
    });
    sender.attach_local(Arc::new(Crowding { snapshot, receiver: receiver.clone(), requests: 0.into() }));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(serve(vec![listener], None, sender, std::future::pending()));

    let offer = SnapshotOffer { from: 1, at, path: dir.path().join("in") };
    receiver.keep_free(0);
    let error = attempt(&receiver.0, &offer, &url, &mut Default::default()).await.unwrap_err();
    let AttemptError::NoRoom { free_bytes, .. } = error else { panic!("{error}") };
    let lacking_bytes = 2_000 + EXABYTE - free_bytes;
    assert!(error.to_string().starts_with(&format!("the disk has no room: it lacks {lacking_bytes} bytes")), "{error}");
    assert_eq!(crate::snapshot::bytes_in(&offer.path), 1_000, "one file");

    receiver.keep_free(0);
    attempt(&receiver.0, &offer, &url, &mut Default::default()).await.unwrap();
    assert_eq!(crate::snapshot::bytes_in(&offer.path), 3_000);
}
