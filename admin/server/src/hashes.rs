//! The calls that read all keys of a tenant, or of a history that arrives, to compare them.

use std::collections::HashSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use sha2::{Digest as _, Sha256};
use tenure_admin_api::v1 as api;
use tenure_cell::error::CellError;
use tenure_storage::{ArrivalRefusal, KeyRange, RangeRequest, Refusal, Revision, TenantId};
use tonic::Status;

use crate::hash_jobs::HashedAt;
use crate::service::AdminCalls;

impl AdminCalls {
    pub(super) async fn hash_restore(
        &self,
        request: api::HashRestoreRequest,
    ) -> Result<api::HashTenantResponse, Status> {
        let cell = self.cell.clone();
        let id = TenantId(request.id);
        let job = async move {
            let take = |(hash, keys): &mut (Sha256, u64), stored: &[u8]| {
                add_key(hash, stored);
                *keys += 1;
            };
            let (hash, keys) = cell.fold_arrived(id, (Sha256::new(), 0), take).await?;
            Ok(api::HashTenantResponse { sha256: hash.finalize().to_vec(), revision: 0, keys })
        };

        let last_change = self.last_change_of(id).await?;
        self.hashes.restores.run_to_end((request, last_change), |_| true, job).await
    }

    pub(super) async fn match_restore(
        &self,
        request: api::MatchRestoreRequest,
    ) -> Result<api::MatchRestoreResponse, Status> {
        let cell = self.cell.clone();
        let id = TenantId(request.id);
        let wanted = HashSet::<Vec<u8>>::from_iter(request.sha256.clone());
        let range = keys_between(&request.first_key, &request.last_key);
        let job = async move {
            let take = |(wanted, matching): &mut (HashSet<Vec<u8>>, u64), stored: &[u8]| {
                *matching += u64::from(wanted.contains(&Sha256::digest(stored)[..]));
            };
            let (_, matching_keys) = cell.fold_arrived_in(id, range, (wanted, 0), take).await?;
            Ok(api::MatchRestoreResponse { matching_keys })
        };

        let last_change = self.last_change_of(id).await?;
        self.hashes.matches.run_to_end((request, last_change), |_| true, job).await
    }

    pub(super) async fn hash_tenant(&self, request: api::HashTenantRequest) -> Result<api::HashTenantResponse, Status> {
        let tenant = self.tenant(&request.name).await?;
        let id = tenant.id();
        let state = tenant.reader().state();
        let revision = Some(request.revision).filter(|revision| *revision != 0);

        let job = async move {
            let hashed = tenant.read(move |reader| {
                let mut hash = Sha256::new();
                let everything = KeyRange::From(Bytes::from_static(b"\0"));
                let range = RangeRequest { revision, ..RangeRequest::new(everything) };
                let found = reader.range_uncounted(&range, &mut |stored: &[u8]| {
                    add_key(&mut hash, stored);
                    ControlFlow::Continue(())
                })?;
                Ok((hash.finalize().to_vec(), found))
            });

            let (sha256, found) = tenant.answered(hashed.await?)?;
            Ok(api::HashTenantResponse { sha256, revision: found.read_revision, keys: found.count })
        };

        let at =
            revision.filter(|revision| *revision > 0).map_or(HashedAt::Present(state.revision), HashedAt::Revision);
        let is_uncompacted = |hashed: &api::HashTenantResponse| hashed.revision >= state.compact_revision;
        self.hashes.tenants.run_to_end((id, at), is_uncompacted, job).await
    }

    async fn last_change_of(&self, id: TenantId) -> Result<Revision, CellError> {
        self.cell.read_barrier().await?;
        let arrival = self.cell.arrivals().into_iter().find(|arrival| arrival.id == id);
        Ok(arrival.ok_or(Refusal::from(ArrivalRefusal::NotFound))?.after)
    }
}

/// Both keys belong to the range. An empty last one sets no end.
fn keys_between(first: &[u8], last: &[u8]) -> KeyRange {
    let start = Bytes::copy_from_slice(first);
    if last.is_empty() {
        KeyRange::From(start)
    } else {
        KeyRange::HalfOpen { start, end: [last, &[0]].concat().into() }
    }
}

fn add_key(hash: &mut Sha256, stored: &[u8]) {
    hash.update((stored.len() as u64).to_le_bytes());
    hash.update(stored);
}
