//! The proof that a backup can be read: the tenant is restored beside itself and compared.
//!
//! The copy takes the first free name of `TENANT-tenure-verify-1`, `-2` and so on, and is deleted
//! by its id. The names are not random, because a cell keeps each name that a tenant ever had.

use tenure_admin_api::v1 as api;
use tenure_archive::{COPY_INFIX, COPY_LABEL, PastFacts, Until};
use tonic::Code;

use super::backup::{BackupReader, is_same};
use super::error::TransferError;
use super::progress::{Progress, ProgressEvent, Reporter, Step, TransferNotice};
use super::writer::{HistoryWriter, NewTenant, cancel, is_other_source};
use crate::cells::{CellsError, Reached};
use crate::fleet::{AdminRefusal, CellClient, Residence, call, retry};

/// The steps for each tenant.
pub const STEPS: [Step; 5] = [Step::Begin, Step::Write, Step::Open, Step::Compare, Step::DeleteCopy];

/// Longest part of a tenant's name that leaves room for [`COPY_INFIX`] and a number.
const NAME_BYTES_MAX: usize = 43;

/// A tenant that was restored.
#[derive(Debug)]
pub struct Verified {
    pub tenant: String,
    pub keys: u64,
    pub revision: i64,
    pub comparison: Comparison,
}

/// How a copy compares with its tenant at the copy's revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    Equal,
    Different,
    TenantGone,
    Compacted,
}

/// Restores tenants as they were at a second, compares them with the present ones and deletes the
/// copies. Without `names` it takes all tenants.
pub async fn verify(
    cell: &mut CellClient,
    backup: &BackupReader,
    mut names: Vec<String>,
    at_seconds: i64,
    progress: &dyn Progress,
) -> Result<Vec<Verified>, TransferError> {
    check(cell).await?;

    let mut backup = backup.clone();
    if names.is_empty() {
        backup = backup.for_many_tenants().await?;
        for name in backup.tenants(at_seconds).await? {
            // The backup also has the copies of other verifications.
            if !may_be_copy(cell, &name).await {
                names.push(name);
            }
        }
    }
    if names.is_empty() {
        return Err(TransferError::BackupEmpty(at_seconds));
    }

    let mut all = Vec::new();
    for name in &names {
        let report = Reporter(progress, name);
        backup.renew();
        let verified = verify_one(cell, &backup, at_seconds, report).await;
        report.event(ProgressEvent::Ended);
        all.push(verified.map_err(|error| TransferError::Verify(name.clone(), error.into()))?);
    }
    Ok(all)
}

/// Refuses a cell whose clients a copy would shut out. That needs no backup.
pub async fn check(cell: &mut Reached) -> Result<(), TransferError> {
    if cell.would_shut_out().await { Err(TransferError::WouldShare) } else { Ok(()) }
}

async fn verify_one(
    cell: &mut CellClient,
    backup: &BackupReader,
    at_seconds: i64,
    report: Reporter<'_>,
) -> Result<Verified, TransferError> {
    let name = report.1;
    let mut past = backup.past(name, Until::Seconds(at_seconds)).await?;

    // No other run has this source, so none continues this copy, and this one continues none.
    let source = format!("verify {:x}", rand::random::<u128>()).into_bytes();
    for number in 1..=u16::MAX {
        let copy = format!("{name:.NAME_BYTES_MAX$}{COPY_INFIX}{number}");
        let labels = [(COPY_LABEL.to_string(), name.to_string())].into();
        let new = NewTenant { name: copy.clone(), labels, ..NewTenant::default() };
        let mut writer = match HistoryWriter::begin(cell, new, source.clone(), report).await {
            Err(error)
                if is_other_source(&error) || error.status().is_some_and(|of| of.code() == Code::AlreadyExists) =>
            {
                if may_be_copy(cell, &copy).await {
                    report.notice(TransferNotice::OtherCopy(copy));
                }
                continue;
            }
            writer => writer?,
        };

        let verified = async {
            let end = past.write(&mut writer).await?;
            writer.open(&end.end, false).await?;
            report.step(Step::Compare).await;
            Ok(compare(writer.cell, name, &copy, end.end.revision, &past.facts).await?)
        };
        let verified = verified.await;

        report.step(Step::DeleteCopy).await;
        if let Err(error) = delete_copy(writer.cell, &copy, writer.id).await {
            report.notice(TransferNotice::CopyStays(copy, error));
        }
        return verified;
    }
    Err(TransferError::NoFreeName)
}

/// Returns whether a name is like that of a copy, unless the cell has a tenant of that name that is
/// none.
async fn may_be_copy(cell: &mut Reached, name: &str) -> bool {
    name.rsplit_once(COPY_INFIX).is_some_and(|(_, number)| number.parse::<u16>().is_ok())
        && cell.tenant(name).await.is_ok_and(|found| found.is_none_or(|tenant| tenant.labels.contains_key(COPY_LABEL)))
}

/// Deletes a copy, open or not. After a lost response it is not known which of the two it is.
async fn delete_copy(cell: &mut Reached, copy: &str, id: u32) -> Result<(), CellsError> {
    let cancelled = cancel(cell, id).await;
    call!(cell.delete_tenant(api::DeleteTenantRequest { name: copy.to_string(), id: Some(id) }))?;
    cancelled
}

/// Both hashes name the revision, because a repeated call goes on only for the same one.
async fn compare(
    cell: &mut CellClient,
    name: &str,
    copy: &str,
    revision: i64,
    facts: &PastFacts,
) -> Result<Verified, CellsError> {
    let is_here = cell.tenant(name).await?.is_some_and(|now| Residence::of(&now).is_served() && is_same(&now, facts));
    let request = |name: &str| api::HashTenantRequest { name: name.to_string(), revision };

    // The tenant comes first, because its kube-apiserver compacts that revision within minutes.
    let of_tenant = if is_here { Some(retry!(cell.hash_tenant(request(name)))) } else { None };
    let of_copy = retry!(cell.hash_tenant(request(copy)))?;

    let has_code = |error: &CellsError, code| error.status().is_some_and(|status| status.code() == code);
    let comparison = match of_tenant {
        None => Comparison::TenantGone,
        Some(Ok(answer)) if answer.sha256 == of_copy.sha256 => Comparison::Equal,
        Some(Ok(_)) => Comparison::Different,
        Some(Err(error)) if has_code(&error, Code::NotFound) => Comparison::TenantGone,
        Some(Err(error)) if error.refusal() == Some(AdminRefusal::Compacted) => Comparison::Compacted,
        // The backup has a revision that the tenant has not reached.
        Some(Err(error)) if has_code(&error, Code::OutOfRange) => Comparison::Different,
        Some(Err(error)) => return Err(error),
    };
    Ok(Verified { tenant: name.to_string(), keys: of_copy.keys, revision: of_copy.revision, comparison })
}
