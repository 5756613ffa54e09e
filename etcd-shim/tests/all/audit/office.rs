//! Calls of any method of the admin API by name, with any bytes.

use std::collections::BTreeSet;

use bytes::Bytes;
use tenure_etcd_shim::builder::ADMIN_SOCKET;
use tenure_etcd_shim::storage::key_value::KeyValue;
use tenure_etcd_shim::storage::{HistoryEnd, PastChange, Piece, Revision};
use tenure_tests::client::Connection;
use tokio::net::UnixStream;
use tonic::Status;

use crate::scene::Scene;

pub(crate) const SERVICE: &str = "/tenure.admin.v1.Admin/";

/// Returns the methods that exist, read from the definition of the API.
pub(crate) fn methods() -> BTreeSet<String> {
    let proto = std::env::current_dir().unwrap().join("../admin/api/proto/tenure/admin/v1/admin.proto");
    let text = std::fs::read_to_string(proto).unwrap();
    let methods = text.lines().filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next());
    let methods: BTreeSet<String> = methods.map(|method| method.trim().to_string()).collect();
    assert!(methods.len() >= 13, "{methods:?}");
    methods
}

impl Scene {
    /// Calls a method with these bytes as its message, on a connection of its own.
    pub(crate) async fn call_with(&self, path: &str, message: &[u8]) -> Result<Bytes, Status> {
        self.on_socket().await.send(path, message).await?.answers.only_bytes().await
    }

    pub(crate) async fn on_socket(&self) -> Connection {
        let stream = UnixStream::connect(self.dir.path().join("data").join(ADMIN_SOCKET)).await.unwrap();
        Connection::over(stream).await.unwrap()
    }
}

/// Returns the piece and the end of a history with one put, at revision 2.
pub(crate) fn history() -> (Vec<u8>, Vec<u8>) {
    let kv = KeyValue { key: b"k", create_revision: 2, mod_revision: 2, version: 1, value: b"secret", lease: 0 };
    let put = PastChange { at: Revision { main: 2, sub: 0 }, is_tombstone: false, stored: kv.encode() };
    let piece = Piece { changes: vec![put], ..Piece::default() };
    let end = HistoryEnd { revision: 2, compact_revision: -1, auth: None };
    (piece.encode().to_vec(), end.encode().to_vec())
}

/// Returns a request that creates the key `k`.
pub(super) fn write_key(tenant: &str, id: u32) -> tenure_admin_api::v1::WriteKeysRequest {
    use tenure_admin_api::v1::write_keys_request::{Guard, Write};
    let guards = vec![Guard { key: b"k".into(), revision: 0 }];
    let writes = vec![Write { key: b"k".into(), value: Some(b"secret".into()), guards, is_strict: false }];
    tenure_admin_api::v1::WriteKeysRequest { tenant: tenant.to_string(), id, writes }
}
