//! Reads a range into a response, within the budget for bytes in flight.
//!
//! A single key is read on the calling thread, because that costs less than handing the read to
//! another one. Everything else goes to the reading threads. A result that does not fit the budget
//! is dropped, and read again when there is space for it. One that would endanger the member
//! even alone is refused.

use std::ops::ControlFlow;
use std::time::Instant;

use tenure_storage::{Engine, KeyRange, RangeRequest, RangeSummary, ReadError, Sink, TenantReader};
use tonic::Status;

use crate::wire::stored::KvRope;
use tenure_cell::Tenant;
use tenure_cell::error::CellError;
use tenure_cell::fairness::allocator::response_grew;
use tenure_cell::fairness::answer_bytes::{InFlight, RANGE_BYTES_CERTAIN, Reservation};
use tenure_cell::fairness::thread_priority::GaveWay;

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

enum Attempt {
    Done(Read),
    TooLarge {
        bytes: usize,
        bytes_max: usize,
    },
    /// The response had reached this size when the budget had no more space.
    NoRoom(Reservation, usize),
}

/// Reads a range from this member's current state.
///
/// # Errors
/// The refusals of a read, and [`CellError::TimeoutRead`] if there was no space for the response
/// for too long. `ResourceExhausted` if the response is too large for this member.
pub(super) async fn read_range(
    in_flight: &InFlight,
    tenant: &Tenant,
    request: RangeRequest,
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
        match attempt {
            Attempt::Done(read) => return Ok(read),
            Attempt::TooLarge { bytes, bytes_max } => {
                return Err(Status::resource_exhausted(format!(
                    "grpc: trying to send message larger than max ({bytes} vs. {bytes_max}): read the range in pages, \
                     with a limit, or give the members more memory"
                )));
            }
            Attempt::NoRoom(mut reservation, bytes) => {
                reservation.wait_for_room(bytes).await?;
                attempt = try_read_elsewhere(tenant, request.clone(), counting, reservation).await?;
            }
        }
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
    let Reserving { kvs, mut reservation, fits, bytes_max, .. } = sink;
    if let Some(bytes_max) = bytes_max.filter(|bytes_max| bytes > *bytes_max) {
        return Ok(Attempt::TooLarge { bytes, bytes_max });
    }
    if !fits {
        return Ok(Attempt::NoRoom(reservation, bytes));
    }
    reservation.settle(kvs.len_bytes());
    Ok(Attempt::Done(Read { summary, kvs, reservation }))
}

/// A response that grows only as far as its reservation can.
struct Reserving {
    kvs: KvRope,
    reservation: Reservation,
    /// Bytes that the read has collected for sorting. They are in memory too.
    collected_bytes: usize,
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
        self.grew()
    }
}
