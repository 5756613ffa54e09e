//! `etcdserverpb.KV`: Range, Put, DeleteRange, Txn and Compact. RangeStream is in `stream.rs`, and
//! reading a range in `read.rs`.
//!
//! A linearizable read first waits at the read barrier (`raft-server/src/reads/mod.rs`), until this
//! member has applied everything that was acknowledged before the call. Then it reads this member's
//! state, as a serializable read does at once. Writes go through the log. A txn that only reads
//! does not.
//!
//! What must hold: the bytes of a response are counted for its tenant before it is sent, unless it
//! is small.

mod read;
mod stream;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use tenure_storage::limits::TXN_REPLY_BYTES_MAX;
use tenure_storage::{Command, KeyRange, Need, Reply, TxnOp};
use tonic::{Response, Status};

use self::read::{Counting, read_range};
pub(crate) use self::stream::ChunkStream;
use crate::proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, TxnRequest, TxnResponse,
};
use crate::service::call::{Call, ResponseContext};
use crate::service::slow::{Stage, phase_of_read};
use crate::service::{Context, header, respond, write};
use crate::wire::check::{self, TxnPath};
use crate::wire::status::mismatched_reply;
use crate::wire::stored::RangeResponse;
use crate::wire::{from_proto, to_proto};
use tenure_cell::Tenant;
use tenure_cell::fairness::answer_bytes::Reservation;
use tenure_cell::fairness::waits::Phase;

/// The KV service.
#[derive(Clone)]
pub(crate) struct KvService {
    context: Context,
}

impl KvService {
    pub(crate) fn new(context: Context) -> Self {
        KvService { context }
    }

    /// Answers a txn that only reads. It reads at one point in time, and does not go through the
    /// log.
    async fn txn_read_only(
        &self,
        call: &mut Call,
        tenant: &Tenant,
        request: TxnRequest,
    ) -> Result<Response<TxnResponse>, Status> {
        call.timing.enter(Stage::Read);
        let request = from_proto::txn(request)?;
        let permit = tenant.permit_by(|auth, caller| auth.rights(caller).check_txn(&request)).await?;

        let reservation = self.reserve_ahead(tenant, may_answer_much(&request)).await?;
        let (revision, reply) = tenant.answered(tenant.read(move |reader| reader.txn_read_only(&request)).await?)?;
        tenant.confirm(permit).await?;
        Ok(respond(to_proto::txn(Some(header(tenant, revision)), reply), reservation)?)
    }

    /// Reserves bytes for a response that is made in one piece. One that may be large waits for its
    /// bytes before its request runs.
    async fn reserve_ahead(&self, tenant: &Tenant, may_be_large: bool) -> Result<Reservation, Status> {
        let reservation = tenant.reservation(&self.context.in_flight);
        if !may_be_large {
            return Ok(reservation);
        }
        Ok(self.context.reserve(tenant, TXN_REPLY_BYTES_MAX.min(reservation.ahead_bytes_max())).await?)
    }
}

/// Number of single keys whose values a txn may return without counting as large.
const SMALL_TXN_KEYS: usize = 8;

/// Returns whether the response of a txn may hold more than a few single keys.
fn may_answer_much(txn: &tenure_storage::TxnRequest) -> bool {
    branch_may_answer_much(&txn.success) || branch_may_answer_much(&txn.failure)
}

fn branch_may_answer_much(ops: &[TxnOp]) -> bool {
    ops.len() > SMALL_TXN_KEYS
        || ops.iter().any(|op| match op {
            TxnOp::Range(range) => !range.count_only && !matches!(range.range, KeyRange::Single(_)),
            TxnOp::DeleteRange(delete) => delete.prev_kv && !matches!(delete.range, KeyRange::Single(_)),
            TxnOp::Put(_) => false,
            TxnOp::Txn(_) => true,
        })
}

/// Returns whether the response of a txn holds one value at most.
fn answers_little(txn: &tenure_storage::TxnRequest) -> bool {
    !may_answer_much(txn) && values_of(&txn.success).max(values_of(&txn.failure)) <= 1
}

/// Counts the operations of a branch that return values. A nested txn counts as several.
fn values_of(ops: &[TxnOp]) -> usize {
    let values = ops.iter().map(|op| match op {
        TxnOp::Range(range) => usize::from(!range.count_only),
        TxnOp::Put(put) => usize::from(put.prev_kv),
        TxnOp::DeleteRange(delete) => usize::from(delete.prev_kv),
        TxnOp::Txn(_) => SMALL_TXN_KEYS,
    });
    values.sum()
}

impl KvService {
    pub(crate) async fn range(&self, mut call: Call, request: RangeRequest) -> Result<Response<RangeResponse>, Status> {
        let tenant =
            if request.serializable { self.context.tenant_of_any(&call)? } else { self.context.tenant_of(&call)? };
        call.timing.about(&request, &request.key, &request.range_end);
        check::range(&request)?;
        if request.range_end.is_empty() {
            call.expect_short_response(request.key.len());
        } else {
            // Its size stays unknown if it fails, or if its client gives up.
            call.timing.read_phase = Phase::List;
        }

        if !request.serializable {
            call.timing.enter(Stage::Confirm);
            tenant.read_barrier().await?;
        }

        call.timing.enter(Stage::Read);
        let request = from_proto::range(request)?;
        let permit = tenant.permit(Need::Read(&request.range)).await?;
        let read = read_range(&self.context.in_flight, &tenant, request, Counting::Exact).await?;
        tenant.confirm(permit).await?;

        call.timing.response_bytes = Some(read.kvs.len_bytes());
        call.timing.read_phase = phase_of_read(read.summary.count, read.kvs.len_bytes());
        let header = header(&tenant, read.summary.revision);
        let mut message = to_proto::range(Some(header), read.kvs, read.summary.more, read.summary.count);
        let rest = if call.takes_rest() { message.take_large() } else { None };
        Ok(ResponseContext { permit: read.reservation.into_permit(), rest }.respond(message))
    }

    pub(crate) async fn range_stream(
        &self,
        mut call: Call,
        request: RangeRequest,
    ) -> Result<Response<ChunkStream>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        call.timing.about(&request, &request.key, &request.range_end);
        check::range_stream(&request)?;

        if !request.serializable {
            call.timing.enter(Stage::Confirm);
            tenant.read_barrier().await?;
        }

        call.timing.enter(Stage::Read);
        let range = from_proto::key_range(request.key.clone(), request.range_end.clone());
        let permit = tenant.permit(Need::Read(&range)).await?;
        let chunks = ChunkStream::open(self.context.clone(), tenant.clone(), request).await?;
        tenant.confirm(permit).await?;
        Ok(Response::new(chunks))
    }

    pub(crate) async fn put(&self, mut call: Call, request: PutRequest) -> Result<Response<PutResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        self.context.check_quota(&tenant, check::put_cost(&request)).await?;
        call.timing.about(&request, &request.key, &Bytes::new());
        check::put(&request)?;
        let bytes = check::size(&request, self.context.request_bytes_max(&tenant))?;
        if !request.prev_kv {
            call.expect_short_response(bytes);
        }

        call.timing.enter(Stage::Commit);
        let (header, reply) = write(&tenant, Command::Put(from_proto::put(request))).await?;
        let Reply::Put { prev_kv } = reply else { return Err(mismatched_reply("Put")) };

        if prev_kv.is_none() {
            return Ok(Response::new(to_proto::put(Some(header), prev_kv)));
        }
        Ok(respond(to_proto::put(Some(header), prev_kv), tenant.reservation(&self.context.in_flight))?)
    }

    pub(crate) async fn delete_range(
        &self,
        mut call: Call,
        request: DeleteRangeRequest,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        call.timing.about(&request, &request.key, &request.range_end);
        check::delete_range(&request)?;
        check::size(&request, self.context.request_bytes_max(&tenant))?;

        // As for a txn, the deleted values are returned in one piece.
        let tells_much = request.prev_kv && !request.range_end.is_empty();
        call.timing.enter(Stage::Commit);
        let reservation = self.reserve_ahead(&tenant, tells_much).await?;
        let (header, reply) = write(&tenant, Command::DeleteRange(from_proto::delete_range(request))).await?;
        let Reply::DeleteRange { deleted, prev_kvs } = reply else { return Err(mismatched_reply("DeleteRange")) };
        Ok(respond(to_proto::delete_range(Some(header), deleted, prev_kvs), reservation)?)
    }

    pub(crate) async fn txn(&self, mut call: Call, request: TxnRequest) -> Result<Response<TxnResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        self.context.check_quota(&tenant, check::txn_cost(&request)).await?;
        call.timing.about_txn(&request);
        check::txn(&request, self.context.limits.max_txn_ops)?;

        match check::txn_path(&request) {
            TxnPath::ReadSerializable => return self.txn_read_only(&mut call, &tenant, request).await,
            TxnPath::ReadLinearizable => {
                call.timing.enter(Stage::Confirm);
                tenant.read_barrier().await?;
                return self.txn_read_only(&mut call, &tenant, request).await;
            }
            TxnPath::Write => {}
        }

        let bytes = check::size(&request, self.context.request_bytes_max(&tenant))?;
        let request = from_proto::txn(request)?;
        if answers_little(&request) {
            call.expect_short_response(bytes);
        }

        call.timing.enter(Stage::Commit);
        let reservation = self.reserve_ahead(&tenant, may_answer_much(&request)).await?;
        let (header, reply) = write(&tenant, Command::Txn(request)).await?;
        let Reply::Txn(reply) = reply else { return Err(mismatched_reply("Txn")) };
        Ok(respond(to_proto::txn(Some(header), reply), reservation)?)
    }

    /// A physical compaction proposes the reclaim steps itself, and does not wait for those in the
    /// background. Each step is bounded, and other writes go in between. The response comes when
    /// nothing is left to reclaim.
    pub(crate) async fn compact(
        &self,
        mut call: Call,
        request: CompactionRequest,
    ) -> Result<Response<CompactionResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        let CompactionRequest { revision, physical } = request;

        call.timing.enter(Stage::Commit);
        let (header, _) = write(&tenant, Command::Compact { revision }).await?;
        if physical {
            tenant.reclaim(revision).await?;
        }
        Ok(Response::new(CompactionResponse { header: Some(header) }))
    }
}
