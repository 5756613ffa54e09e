//! Writes keys of a tenant for an administrator, each under conditions.

use tenure_admin_api::v1::{self as api, write_keys_request::Write};
use tenure_cell::error::CellError;
use tenure_storage::{
    Command, Compare, KeyRange, PutRequest, Refusal, Reply, TenantPhase, TxnOp, TxnOpReply, TxnRequest,
};
use tonic::Status;

use crate::service::AdminCalls;
use crate::tenants::no_tenant;

/// Upper limits on the writes of a call, and on the guards of a write. More are refused.
const WRITES_MAX: usize = 100;
const GUARDS_MAX: usize = 16;

impl AdminCalls {
    pub(crate) async fn write_keys(&self, request: api::WriteKeysRequest) -> Result<api::WriteKeysResponse, Status> {
        let api::WriteKeysRequest { tenant: name, id, writes } = request;
        if writes.len() > WRITES_MAX || !writes.iter().all(is_valid) {
            let text = format!("writes: want up to {WRITES_MAX}, each with a key and 1 to {GUARDS_MAX} guards");
            return Err(Status::invalid_argument(text));
        }

        let tenant = self.served(&name).await?;
        if tenant.id().0 != id {
            return Err(no_tenant(&name));
        }
        if tenant.profile().phase != TenantPhase::Active {
            let text = format!("tenant {name:?} is suspended or read-only: run tenurectl tenant resume {name} first");
            return Err(Status::failed_precondition(text));
        }

        let mut done = Vec::new();
        for write in writes {
            let reply = match tenant.propose(Command::Txn(transaction(write))).await?.result {
                Err(Refusal::NoSpace) if !tenant.is_disk_full() => {
                    return Err(Status::failed_precondition(tenure_admin_api::out_of_space(&name)));
                }
                result => result.map_err(CellError::from)?,
            };
            done.push(is_as_wanted(&reply));
        }
        Ok(api::WriteKeysResponse { done })
    }
}

fn is_valid(Write { key, guards, .. }: &Write) -> bool {
    !key.is_empty() && (1..=GUARDS_MAX).contains(&guards.len()) && guards.iter().all(|of| !of.key.is_empty())
}

/// Returns whether a [`transaction`] has written its key, or has found it as wanted.
fn is_as_wanted(reply: &Reply) -> bool {
    let Reply::Txn(txn) = reply else { return false };
    txn.succeeded || matches!(&txn.responses[..], [TxnOpReply::Txn(again)] if again.succeeded)
}

/// If a guard fails, an inner transaction tells whether the key is as wanted already.
fn transaction(Write { key, value, guards, is_strict }: Write) -> TxnRequest {
    let (write, is_done) = match value {
        Some(value) => (TxnOp::Put(PutRequest::new(&key, &value)), Compare::value(&key, value)),
        None => (TxnOp::DeleteRange(KeyRange::key(&key).into()), Compare::absent(&key)),
    };

    let guards = guards.into_iter().map(|guard| Compare::unchanged(guard.key, guard.revision));
    let txn = TxnRequest::when(guards).then(write);
    if is_strict { txn } else { txn.otherwise(TxnOp::Txn(TxnRequest::when([is_done]))) }
}
