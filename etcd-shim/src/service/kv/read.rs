//! Reads a range into a response, within the budget for bytes in flight.
//!
//! A single key is read on the calling thread, because that costs less than handing the read to
//! another one. Everything else goes to the reading threads. A result that does not fit the budget
//! is dropped, and read again when there is space for it.
//!
//! A range with a limit never fails for its size, unless a single key does not fit. It returns
//! fewer keys and `more` instead, so that its client goes on after the last key. A range without a
//! limit is refused if it would endanger the member even alone, and is reported before that.

use std::ops::ControlFlow;
use std::time::Instant;

use tenure_storage::{Engine, KeyRange, RangeRequest, RangeSummary, ReadError, Sink, TenantReader};
use tonic::Status;

use crate::service::slow::printed;
use crate::wire::stored::KvRope;
use tenure_cell::Tenant;
use tenure_cell::error::CellError;
use tenure_cell::fairness::allocator::response_grew;
use tenure_cell::fairness::answer_bytes::{InFlight, RANGE_BYTES_CERTAIN, Reservation};
use tenure_cell::fairness::thread_priority::GaveWay;
use tenure_cell::fairness::waits::LargeList;

/// Whether the read must also count the keys in the range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Counting {
    Exact,
    Unwanted,
}

/// The result of a range read, with the bytes reserved for it.
pub(super) struct Read {
    pub(super) summary: RangeSummary,
    pub(super) kvs: KvRope,
    pub(super) reservation: Reservation,
}

/// Bytes read between two checks whether other threads need the processor. Reading them takes some
/// hundredths of a millisecond.
const LOOK_BYTES: usize = 16 << 10;

/// A range without a limit is reported from this part of the largest response on.
const NEAR_BOUND_PERCENT: usize = 80;

/// How one reading of a range has ended.
struct Attempt {
    outcome: Outcome,
    /// The size that the response has reached.
    bytes: usize,
    keys: u64,
    /// The largest response. It is known only if this one has passed [`RANGE_BYTES_CERTAIN`].
    bytes_max: Option<usize>,
}

enum Outcome {
    Done(Read),
    TooLarge,
    /// The budget had no more space.
    NoRoom(Reservation),
}

/// Reads a range from this member's current state.
///
/// # Errors
/// The refusals of a read, and [`CellError::TimeoutRead`] if there was no space for the response
/// for too long. `ResourceExhausted` if the response is too large for this member.
pub(super) async fn read_range(
    in_flight: &InFlight,
    tenant: &Tenant,
    mut request: RangeRequest,
    counting: Counting,
) -> Result<Read, Status> {
    let reservation = tenant.reservation(in_flight);
    let mut attempt = match &request.range {
        KeyRange::Single(_) => tenant.answered(try_read(tenant.reader(), &request, counting, reservation))?,
        KeyRange::HalfOpen { .. } | KeyRange::From(_) => {
            try_read_elsewhere(tenant, request.clone(), counting, reservation).await?
        }
    };
    loop {
        let Attempt { outcome, bytes, keys, bytes_max } = attempt;
        if let Some(bytes_max) = bytes_max.filter(|_| request.limit == 0) {
            warn_if_near(tenant, &request, bytes, bytes_max);
        }

        let reservation = match outcome {
            Outcome::Done(read) => return Ok(read),
            Outcome::TooLarge => {
                request.limit = lower_limit(&request, keys).ok_or_else(|| too_large(bytes, bytes_max))?;
                tenant.reservation(in_flight)
            }
            Outcome::NoRoom(mut reservation) => {
                if let Err(error) = reservation.wait_for_room(bytes).await {
                    request.limit = lower_limit(&request, keys).ok_or(error)?;
                }
                reservation
            }
        };
        attempt = try_read_elsewhere(tenant, request.clone(), counting, reservation).await?;
    }
}

/// Returns the limit for the next attempt, after so many keys did not fit. Half of them leave room
/// for other responses. `None`: the client wants all keys, or there cannot be fewer.
fn lower_limit(request: &RangeRequest, keys: u64) -> Option<u64> {
    Some(request.limit.min(keys) / 2).filter(|limit| *limit > 0)
}

fn too_large(bytes: usize, bytes_max: Option<usize>) -> Status {
    Status::resource_exhausted(format!(
        "grpc: trying to send message larger than max ({bytes} vs. {}): read the range in pages, with a limit, or \
         give the members more memory",
        bytes_max.unwrap_or(RANGE_BYTES_CERTAIN)
    ))
}

fn warn_if_near(tenant: &Tenant, request: &RangeRequest, bytes: usize, bytes_max: usize) {
    let Some(waits) = tenant.waits().filter(|_| bytes >= bytes_max / 100 * NEAR_BOUND_PERCENT) else { return };

    let key = printed(request.range.start()).unwrap_or_default();
    if waits.note_large_list(LargeList { key: key.clone(), bytes, bytes_max }) {
        tracing::warn!(
            tenant = tenant.name(),
            key,
            bytes,
            bytes_max,
            "a range without a limit is near the largest response, or above it: see tenurectl check"
        );
    }
}

async fn try_read_elsewhere(
    tenant: &Tenant,
    request: RangeRequest,
    counting: Counting,
    reservation: Reservation,
) -> Result<Attempt, CellError> {
    tenant.answered(tenant.read(move |reader| try_read(reader, &request, counting, reservation)).await?)
}

fn try_read<E: Engine>(
    reader: &TenantReader<E>,
    request: &RangeRequest,
    counting: Counting,
    reservation: Reservation,
) -> Result<Attempt, ReadError> {
    let mut sink = Reserving {
        kvs: KvRope::default(),
        reservation,
        collected_bytes: 0,
        collected_keys: 0,
        fits: true,
        bytes_max: None,
        gave_way: GaveWay::NEVER,
        look_at_bytes: LOOK_BYTES,
    };
    let summary = match counting {
        Counting::Exact => reader.range(request, &mut sink)?,
        Counting::Unwanted => reader.range_uncounted(request, &mut sink)?,
    };
    let bytes = sink.bytes();
    let Reserving { kvs, mut reservation, collected_keys, fits, bytes_max, .. } = sink;
    let keys = collected_keys.max(kvs.keys() as u64);

    let outcome = if bytes_max.is_some_and(|bytes_max| bytes > bytes_max) {
        Outcome::TooLarge
    } else if fits {
        reservation.settle(kvs.len_bytes());
        Outcome::Done(Read { summary, kvs, reservation })
    } else {
        Outcome::NoRoom(reservation)
    };
    Ok(Attempt { outcome, bytes, keys, bytes_max })
}

/// A response that grows only as far as its reservation can.
struct Reserving {
    kvs: KvRope,
    reservation: Reservation,
    /// Bytes that the read has collected for sorting. They are in memory too.
    collected_bytes: usize,
    /// How often they have grown, which each new key makes them do.
    collected_keys: u64,
    fits: bool,
    /// Looked up when the response passes [`RANGE_BYTES_CERTAIN`].
    bytes_max: Option<usize>,
    gave_way: GaveWay,
    look_at_bytes: usize,
}

impl Reserving {
    fn bytes(&self) -> usize {
        self.kvs.len_bytes() + self.collected_bytes
    }

    fn grew(&mut self) -> ControlFlow<()> {
        let bytes = self.bytes();
        if bytes >= self.look_at_bytes {
            self.gave_way = self.gave_way.again(Instant::now());
            self.look_at_bytes = bytes + LOOK_BYTES;
        }
        response_grew(bytes);
        let is_allowed = bytes <= RANGE_BYTES_CERTAIN
            || bytes <= *self.bytes_max.get_or_insert_with(|| self.reservation.range_bytes_max());
        self.fits = is_allowed && self.reservation.try_reach(bytes);
        if self.fits { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }
}

impl Sink for Reserving {
    fn take(&mut self, stored: &[u8]) -> ControlFlow<()> {
        // Collected bytes are released as they are passed on.
        self.collected_bytes = self.collected_bytes.saturating_sub(stored.len());
        self.kvs.push(stored);
        self.grew()
    }

    fn collected(&mut self, bytes: usize) -> ControlFlow<()> {
        self.collected_bytes = bytes;
        self.collected_keys += 1;
        self.grew()
    }
}
