//! Which changes a call returns, and what of each.

use aho_corasick::{AhoCorasick, AhoCorasickKind};
use tenure_admin_api::v1 as api;
use tenure_storage::PastChange;
use tonic::Status;

/// Upper limit on the bytes of one list of parts. A longer one is refused.
const PARTS_BYTES_MAX: usize = 1 << 20;

/// Texts that are looked for in keys. `None`: the request has none.
pub(super) struct KeyParts(Option<AhoCorasick>);

impl KeyParts {
    pub(super) fn new(parts: &[Vec<u8>]) -> Result<Self, Status> {
        let too_long = || Status::invalid_argument("too many keys are named: choose fewer objects at a time");
        if parts.iter().map(|part| part.len() + 1).sum::<usize>() > PARTS_BYTES_MAX {
            return Err(too_long());
        }
        if parts.is_empty() {
            return Ok(KeyParts(None));
        }

        // A DFA would take up to a kilobyte for each byte of the parts.
        let built = AhoCorasick::builder().kind(Some(AhoCorasickKind::ContiguousNFA)).build(parts);
        Ok(KeyParts(Some(built.map_err(|_| too_long())?)))
    }

    pub(super) fn are_in(&self, key: &[u8]) -> Option<bool> {
        self.0.as_ref().map(|parts| parts.is_match(key))
    }
}

pub(super) struct ChangeFilter {
    keys: KeyParts,
    /// `None`: no values are returned.
    values: Option<KeyParts>,
    value_bytes_max: usize,
}

impl ChangeFilter {
    pub(super) fn new(request: &api::ChangesRequest, with_values: bool) -> Result<Self, Status> {
        Ok(ChangeFilter {
            keys: KeyParts::new(&request.key_parts)?,
            values: if with_values { Some(KeyParts::new(&request.value_key_parts)?) } else { None },
            value_bytes_max: if request.value_bytes_max == 0 { usize::MAX } else { request.value_bytes_max as usize },
        })
    }

    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.keys.are_in(key).unwrap_or(true)
    }

    pub(super) fn has_value(&self, key: &[u8]) -> bool {
        self.values.as_ref().is_some_and(|parts| parts.are_in(key).unwrap_or(true))
    }

    /// Adds a change to a page, if it is wanted.
    pub(super) fn add(&self, page: &mut api::ChangesResponse, seconds: i64, change: &PastChange) -> Result<(), Status> {
        let revision = change.at.main;
        let fields = change.fields().ok_or_else(|| Status::data_loss(format!("revision {revision} is damaged")))?;
        page.read_bytes += change.size_bytes(fields.key);

        if self.has(fields.key) {
            let value_bytes = if self.has_value(fields.key) { self.value_bytes_max.min(fields.value.len()) } else { 0 };
            page.changes.push(api::KeyChange {
                key: fields.key.to_vec(),
                revision,
                seconds,
                is_deletion: change.is_tombstone,
                bytes: change.size_bytes(fields.key),
                create_revision: fields.create_revision,
                has_lease: fields.lease != 0,
                value: fields.value[..value_bytes].to_vec(),
            });
        }
        Ok(())
    }
}
