//! Watch streams over a cell, compared with the responses of etcd 3.7 (docs/etcd-behaviour.md,
//! "Watch").

use tenure_storage::limits::{WATCH_CLOSE_STEP, WATCH_QUEUE_RESPONSES_MAX};
use tenure_storage::{Command, DeleteRangeRequest, PutRequest};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::UnboundedReceiverStream;

use super::*;
use crate::proto::etcdserverpb::WatchProgressRequest;
use crate::service::testing::TestCell;
use tenure_cell::fairness::answer_bytes::{Budget, FEW_REQUESTS, OpenRequests};

/// The client's end of a watch stream.
struct Client {
    requests: Option<mpsc::UnboundedSender<Result<WatchRequest, Status>>>,
    responses: WatchResponses<UnboundedReceiverStream<Result<WatchRequest, Status>>>,
}

fn options() -> Options {
    let in_flight = InFlight::new(Budget::default(), OpenRequests::default());
    Options {
        progress_period: PROGRESS_PERIOD_DEFAULT,
        response_bytes_max: 2 << 20,
        wants_leader: false,
        in_flight,
        host: None,
    }
}

impl Client {
    fn connect(tenant: &Tenant) -> Client {
        Client::with_options(tenant, options())
    }

    fn within(tenant: &Tenant, in_flight: &InFlight) -> Client {
        Client::with_options(tenant, Options { in_flight: in_flight.clone(), ..options() })
    }

    fn with_options(tenant: &Tenant, options: Options) -> Client {
        let (sender, receiver) = mpsc::unbounded_channel();
        let responses = WatchResponses::new(tenant.clone(), UnboundedReceiverStream::new(receiver), options);
        Client { requests: Some(sender), responses }
    }

    fn send(&self, request: RequestUnion) {
        let request = WatchRequest { request_union: Some(request) };
        self.requests.as_ref().unwrap().send(Ok(request)).unwrap();
    }

    fn create(&self, request: WatchCreateRequest) {
        self.send(RequestUnion::CreateRequest(request));
    }

    /// Creates a watcher, and takes the response that confirms it.
    async fn watch(&mut self, request: WatchCreateRequest) {
        self.create(request);
        assert!(self.next().await.created);
    }

    fn cancel(&self, watch_id: i64) {
        self.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }));
    }

    fn request_progress(&self) {
        self.send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    }

    async fn next(&mut self) -> WatchResponse {
        self.responses.next().await.unwrap().unwrap()
    }

    /// Checks that no message is waiting and that every request was handled. It creates a watcher
    /// and cancels it: the response must be the next message.
    async fn assert_quiet(&mut self) {
        let id = 1_000_000;
        self.create(WatchCreateRequest { watch_id: id, ..of("never/") });
        let created = self.next().await;
        assert_eq!((created.created, created.watch_id), (true, id), "{created:?}");
        self.cancel(id);
        assert_eq!(self.next().await.watch_id, id);
    }
}

/// Returns a request to watch all keys that start with `prefix`, which ends in a slash.
fn of(prefix: &'static str) -> WatchCreateRequest {
    let range_end = Bytes::from(prefix.replace('/', "0"));
    WatchCreateRequest { key: prefix.into(), range_end, ..Default::default() }
}

async fn put(tenant: &Tenant, key: &str, value: impl AsRef<[u8]>) -> i64 {
    let outcome = tenant.propose(Command::Put(PutRequest::new(key, value))).await.unwrap();
    outcome.result.unwrap();
    outcome.revision
}

async fn delete(tenant: &Tenant, key: &'static str) -> i64 {
    let request = DeleteRangeRequest { range: KeyRange::Single(key.into()), prev_kv: false };
    tenant.propose(Command::DeleteRange(request)).await.unwrap().revision
}

fn revision(response: &WatchResponse) -> i64 {
    response.header.unwrap().revision
}

#[tokio::test]
async fn a_watcher_lives_from_create_to_cancel() {
    let cell = TestCell::open().await;
    let tenant = cell.tenant("default");
    let mut client = Client::connect(&tenant);
    client.create(WatchCreateRequest { prev_kv: true, ..of("a/") });
    let created = client.next().await;
    assert_eq!((created.created, created.watch_id, revision(&created)), (true, 0, 1));
    assert_eq!(created.header.unwrap().cluster_id, tenant.cluster_id());

    put(&tenant, "b/1", "not watched").await;
    let at = put(&tenant, "a/1", "x").await;
    let event = client.next().await;
    assert_eq!((event.watch_id, revision(&event), event.event_count()), (0, at, 1));
    let at = delete(&tenant, "a/1").await;
    assert_eq!(revision(&client.next().await), at);

    client.request_progress();
    let progress = client.next().await;
    assert_eq!((progress.watch_id, revision(&progress), progress.events.len()), (-1, at, 0));

    client.cancel(0);
    let canceled = client.next().await;
    assert_eq!((canceled.canceled, canceled.watch_id, revision(&canceled)), (true, 0, at));
    assert_eq!(canceled.cancel_reason, "");
    client.cancel(0);
    client.request_progress();
    client.assert_quiet().await;
}

/// A stream may have a million watchers. Its end must not hold up the other work of its thread.
#[tokio::test]
async fn a_stream_of_many_watchers_ends_in_steps() {
    let cell = TestCell::open().await;
    let tenant = cell.tenant("default");
    let mut client = Client::connect(&tenant);
    let watchers = 3 * WATCH_CLOSE_STEP;
    for _ in 0..watchers {
        client.watch(of("a/")).await;
    }
    drop(client);
    let mut left = Vec::new();
    while tenant.reader().watch_counts().1 > 0 {
        left.push(tenant.reader().watch_counts());
        tokio::task::yield_now().await;
    }
    assert_eq!(left, [(0, watchers - WATCH_CLOSE_STEP), (0, watchers - 2 * WATCH_CLOSE_STEP)]);
}

#[tokio::test]
async fn tenants_do_not_see_each_other() {
    let cell = TestCell::open().await;
    let mut client = Client::connect(&cell.tenant("other"));
    client.watch(of("a/")).await;
    put(&cell.tenant("default"), "a/1", "x").await;
    client.assert_quiet().await;
}

#[tokio::test]
async fn refusals_have_etcds_texts() {
    let cell = TestCell::open().await;
    let mut client = Client::connect(&cell.tenant("default"));
    client.watch(WatchCreateRequest { watch_id: 3, ..of("a/") }).await;
    let cases = [
        (WatchCreateRequest { watch_id: 3, ..of("b/") }, "mvcc: duplicate watch ID provided on the WatchStream"),
        (WatchCreateRequest { range_end: "a".into(), ..of("b/") }, "mvcc: watcher range is empty"),
        (
            WatchCreateRequest { start_revision: -1, watch_id: 3, ..of("b/") },
            "etcdserver: mvcc: required revision has been compacted",
        ),
    ];
    for (request, reason) in cases {
        client.create(request);
        let refused = client.next().await;
        assert_eq!((refused.created, refused.canceled, refused.watch_id), (true, true, -1));
        assert_eq!((refused.cancel_reason.as_str(), refused.compact_revision), (reason, 0));
    }
    client.requests.as_ref().unwrap().send(Ok(WatchRequest { request_union: None })).unwrap();
    client.assert_quiet().await;
}

#[tokio::test]
async fn an_empty_key_is_the_smallest_one() {
    let cell = TestCell::open().await;
    let tenant = cell.tenant("default");
    let mut client = Client::connect(&tenant);
    client.watch(WatchCreateRequest::default()).await;
    put(&tenant, "a", "not watched").await;
    let at = put(&tenant, "\0", "x").await;
    assert_eq!(revision(&client.next().await), at);
    client.watch(WatchCreateRequest { range_end: "\0".into(), ..Default::default() }).await;
    let at = put(&tenant, "a", "x").await;
    let event = client.next().await;
    assert_eq!((event.watch_id, revision(&event)), (1, at));
}

#[tokio::test]
async fn history_that_is_gone_cancels_without_a_revision() {
    let cell = TestCell::open().await;
    let tenant = cell.tenant("default");
    for value in ["1", "2", "3", "4"] {
        put(&tenant, "a/1", value).await;
    }
    tenant.propose(Command::Compact { revision: 4 }).await.unwrap().result.unwrap();
    let mut client = Client::connect(&tenant);
    client.watch(WatchCreateRequest { start_revision: 3, ..of("a/") }).await;
    let compacted = client.next().await;
    assert_eq!((compacted.canceled, compacted.compact_revision, revision(&compacted)), (true, 4, 0));
    assert_eq!((compacted.watch_id, compacted.cancel_reason.as_str()), (0, ""));
    client.cancel(0);
    assert!(client.next().await.canceled, "an ordinary one follows");

    client.watch(WatchCreateRequest { start_revision: 4, ..of("a/") }).await;
    let history = client.next().await;
    assert_eq!((history.event_count(), revision(&history)), (2, 5));
}

#[tokio::test]
async fn a_client_that_half_closes_goes_on_receiving() {
    let cell = TestCell::open().await;
    let tenant = cell.tenant("default");
    let mut client = Client::connect(&tenant);
    client.watch(of("a/")).await;
    client.requests = None;
    let at = put(&tenant, "a/1", "x").await;
    assert_eq!(revision(&client.next().await), at);
}

/// Puts several times as much as the queue holds. The rest is replayed, in order and without gaps.
/// What is sent last is live again.
#[tokio::test]
async fn a_client_that_does_not_read_catches_up() {
    let cell = TestCell::open().await;
    let tenant = cell.tenant("default");
    let mut client = Client::connect(&tenant);
    client.watch(WatchCreateRequest { prev_kv: true, ..of("a/") }).await;
    let total = 5 * WATCH_QUEUE_RESPONSES_MAX;
    for _ in 0..total {
        put(&tenant, "a/1", "x").await;
    }
    let mut seen = 0;
    let mut batches = 0;
    while seen < total {
        seen += client.next().await.event_count();
        batches += 1;
    }
    assert_eq!(seen, total);
    assert!(batches < total, "some events came in one message");
    client.assert_quiet().await;
    let at = put(&tenant, "a/1", "x").await;
    assert_eq!(revision(&client.next().await), at);
}

/// Returns a budget of so many MiB.
fn room_for(mib: usize) -> InFlight {
    let (tenant_bytes, process_bytes) = (mib << 20, mib << 20);
    let budget = Budget { tenant_bytes, process_bytes, tenant_floor_bytes: 0, wait_max: Duration::from_secs(5) };
    InFlight::new(budget, OpenRequests::default())
}

/// A tenant may have thousands of streams that start in the past, of clients that do not read.
#[tokio::test]
async fn the_past_is_not_read_before_there_is_room_for_it() {
    let cell = TestCell::open().await;
    let tenant = cell.tenant("default");
    for _ in 0..8 {
        put(&tenant, "a/1", vec![b'x'; 300 << 10]).await;
    }
    let in_flight = room_for(2);
    let answers = in_flight.hold(tenant.id(), 2 << 20).unwrap();
    let mut client = Client::within(&tenant, &in_flight);
    client.watch(WatchCreateRequest { start_revision: 2, ..of("a/") }).await;
    while in_flight.waiting(tenant.id()) == 0 {
        assert!(futures::poll!(std::pin::pin!(client.next())).is_pending());
        tokio::task::yield_now().await;
    }
    assert_eq!(client.responses.watchers.next_bytes(), None, "nothing was read that would have to wait");
    drop(answers);
    let mut seen = 0;
    while seen < 8 {
        let response = client.next().await;
        let count = response.event_count();
        assert!(
            in_flight.bytes() > count * (300 << 10) && in_flight.bytes() <= 2 << 20,
            "responses on their way are counted"
        );
        seen += count;
    }
    client.assert_quiet().await;
    assert_eq!(in_flight.bytes(), 0);
}

/// A stream whose client takes nothing is not polled. A turn or memory that its replay held would
/// be missing for all others.
#[tokio::test]
async fn replays_of_streams_that_nobody_polls_hold_up_no_other() {
    let cell = TestCell::open().await;
    let tenant = cell.tenant("default");
    put(&tenant, "a/1", "v").await;
    let mut stuck = Vec::new();
    for _ in 0..40 {
        let mut client = Client::connect(&tenant);
        client.watch(WatchCreateRequest { start_revision: 2, ..of("a/") }).await;
        assert!(futures::poll!(std::pin::pin!(client.next())).is_pending(), "its replay has begun");
        stuck.push(client);
    }
    let mut client = Client::connect(&tenant);
    client.create(WatchCreateRequest { start_revision: 2, ..of("a/") });
    let events = async {
        assert!(client.next().await.created);
        client.next().await
    };
    let events = tokio::time::timeout(Duration::from_secs(20), events).await.expect("it has its turn");
    assert_eq!(events.event_count(), 1);
}

/// A delete may remove everything that a tenant has. A watcher that needs all its previous values
/// is told where it can continue, and does not get a part of it.
#[tokio::test]
async fn a_revision_that_never_has_room_is_as_one_that_was_compacted() {
    let cell = TestCell::open().await;
    let tenant = cell.tenant("default");
    for number in 0..8 {
        put(&tenant, &format!("a/{number}"), vec![b'x'; 300 << 10]).await;
    }
    let range = KeyRange::HalfOpen { start: "a/".into(), end: "a0".into() };
    let delete = Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false });
    let at = tenant.propose(delete).await.unwrap().revision;
    let in_flight = room_for(1);
    let mut client = Client::within(&tenant, &in_flight);
    client.watch(WatchCreateRequest { start_revision: at, prev_kv: true, ..of("a/") }).await;
    let gone = client.next().await;
    assert_eq!((gone.canceled, gone.watch_id, gone.compact_revision), (true, 0, at + 1));
    client.watch(WatchCreateRequest { start_revision: at, ..of("a/") }).await;
    assert_eq!(client.next().await.event_count(), 8, "without previous values the events fit");
    client.watch(WatchCreateRequest { start_revision: at + 1, prev_kv: true, ..of("a/") }).await;
    put(&tenant, "a/1", "x").await;
    let mut told = [client.next().await.watch_id, client.next().await.watch_id];
    told.sort_unstable();
    assert_eq!(told, [1, 2]);
}

/// The encoder collects small responses until there are no more, or until they are large enough.
#[tokio::test]
async fn small_responses_are_counted_until_they_have_left() {
    let cell = TestCell::open().await;
    let tenant = cell.tenant("default");
    let in_flight = room_for(8);
    let _many: Vec<_> = (0..=FEW_REQUESTS).map(|_| in_flight.open_requests().open(tenant.id())).collect();
    let mut client = Client::within(&tenant, &in_flight);
    client.watch(of("a/")).await;
    let event_bytes = 10 << 10;
    for _ in 0..5 {
        put(&tenant, "a/1", vec![b'x'; event_bytes]).await;
    }
    let mut counted = Vec::new();
    for _ in 0..5 {
        client.next().await;
        counted.push(in_flight.bytes() / event_bytes);
    }
    assert_eq!(counted, [1, 2, 3, 4, 1], "the encoder passes on after four");
    assert!(futures::poll!(std::pin::pin!(client.next())).is_pending());
    assert!(in_flight.bytes() > event_bytes, "the last response may not have left");
    assert!(futures::poll!(std::pin::pin!(client.next())).is_pending());
    assert_eq!(in_flight.bytes(), 0);
}

#[tokio::test]
async fn a_large_response_goes_in_pieces_to_those_who_can_put_them_together() {
    let cell = TestCell::open().await;
    let tenant = cell.tenant("default");
    for _ in 0..10 {
        put(&tenant, "a/1", vec![b'x'; 1_000]).await;
    }
    let limit = 2_500;
    let mut client = Client::with_options(&tenant, Options { response_bytes_max: limit, ..options() });
    client.watch(WatchCreateRequest { start_revision: 2, fragment: true, ..of("a/") }).await;
    let mut events = 0;
    loop {
        let piece = client.next().await;
        assert!(piece.encoded_len() < limit, "{piece:?}");
        events += piece.event_count();
        if !piece.fragment {
            break;
        }
    }
    assert_eq!(events, 10);
    client.watch(WatchCreateRequest { start_revision: 2, ..of("a/") }).await;
    let whole = client.next().await;
    assert_eq!((whole.event_count(), whole.fragment), (10, false));
}

#[tokio::test]
async fn periodic_progress_goes_to_those_who_asked() {
    let cell = TestCell::open().await;
    let tenant = cell.tenant("default");
    let mut client = Client::with_options(&tenant, Options { progress_period: PROGRESS_PERIOD_MIN, ..options() });
    client.create(of("a/"));
    client.create(WatchCreateRequest { progress_notify: true, ..of("b/") });
    client.next().await;
    client.next().await;
    let at = put(&tenant, "c/1", "x").await;
    let mut told_of_it = 0;
    while told_of_it < 2 {
        let progress = client.next().await;
        assert_eq!((progress.watch_id, progress.events.len()), (1, 0));
        // If the put took longer than a period, the first progress message is older than it.
        assert!(revision(&progress) == at || (revision(&progress) == 1 && told_of_it == 0), "{progress:?}");
        told_of_it += usize::from(revision(&progress) == at);
    }
}

#[tokio::test]
async fn a_compaction_leaves_an_idle_watch_resumable() {
    let cell = TestCell::open().await;
    let tenant = cell.tenant("default");
    let mut client = Client::connect(&tenant);
    client.watch(of("a/")).await;
    client.watch(WatchCreateRequest { progress_notify: true, ..of("b/") }).await;
    // An event earlier in the period does not replace this progress.
    put(&tenant, "b/1", "x").await;
    client.next().await;
    let at = put(&tenant, "c/1", "x").await;
    tenant.propose(Command::Compact { revision: at }).await.unwrap().result.unwrap();
    let progress = tokio::time::timeout(PROGRESS_PERIOD_DEFAULT / 4, client.next()).await.unwrap();
    assert_eq!((progress.watch_id, revision(&progress), progress.events.len()), (1, at, 0));
    client.assert_quiet().await;
}

// The client may be between two connections at the next compaction.
#[tokio::test]
async fn an_idle_watch_gets_progress_before_a_stop_and_before_a_move() {
    for is_move in [false, true] {
        let cell = TestCell::open().await;
        let tenant = cell.tenant(if is_move { "other" } else { "default" });
        let mut client = Client::connect(&tenant);
        client.watch(WatchCreateRequest { progress_notify: true, ..of("b/") }).await;
        let at = put(&tenant, "c/1", "x").await;
        match is_move {
            true => cell.context().cell.pause_tenant(&tenant, 1).await.unwrap(),
            false => cell.context().cell.announce_stop(),
        }
        let progress = tokio::time::timeout(PROGRESS_PERIOD_DEFAULT / 4, client.next()).await.unwrap();
        assert_eq!((revision(&progress), progress.events.len()), (at, 0));
    }
}
