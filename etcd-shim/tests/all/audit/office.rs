//! A cell, and calls of any method of its admin API by name, with any bytes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message;
use tenure_etcd_shim::Tenure;
use tenure_etcd_shim::builder::ADMIN_SOCKET;
use tenure_etcd_shim::storage::key_value::KeyValue;
use tenure_etcd_shim::storage::{HistoryEnd, PastChange, Piece, Revision};
use tokio::net::UnixStream;
use tonic::{Code, Status};

use crate::client::{Authority, framed, grpc_request, handshake, read_body};
use crate::scene::operated;

pub(crate) const SERVICE: &str = "/tenure.admin.v1.Admin/";

pub(crate) struct Office {
    _dir: tempfile::TempDir,
    pub(crate) tenure: Tenure,
    pub(crate) authority: Authority,
    socket: PathBuf,
}

/// Returns the methods that exist, read from the definition of the API.
pub(crate) fn methods() -> BTreeSet<String> {
    let proto = Path::new(env!("CARGO_MANIFEST_DIR")).join("../admin/api/proto/tenure/admin/v1/admin.proto");
    let text = std::fs::read_to_string(proto).unwrap();
    let methods = text.lines().filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next());
    let methods: BTreeSet<String> = methods.map(|method| method.trim().to_string()).collect();
    assert!(methods.len() >= 13, "{methods:?}");
    methods
}

impl Office {
    pub(crate) async fn open() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::new();
        let tenure = operated(dir.path(), &authority).start().await.unwrap();
        let socket = dir.path().join("data").join(ADMIN_SOCKET);
        Office { _dir: dir, tenure, authority, socket }
    }

    /// Calls a method with these bytes as its message, on a connection of its own.
    pub(crate) async fn call_with(&self, path: &str, message: &[u8]) -> Result<Bytes, Status> {
        let mut requests = self.connect().await;
        answer_of(send(&mut requests, path, message).await).await
    }

    pub(crate) async fn call<A: Message + Default>(&self, method: &str, message: &impl Message) -> Result<A, Status> {
        let answer = self.call_with(&format!("{SERVICE}{method}"), &message.encode_to_vec()).await?;
        Ok(A::decode(answer).unwrap())
    }

    /// Stops the cell once the space of deleted tenants is released. After that, nothing writes to
    /// its directory.
    pub(crate) async fn close(self) {
        let mut changes = self.tenure.cell().tenants_changed();
        while !self.tenure.cell().deleted_tenants().is_empty() {
            changes.changed().await.unwrap();
        }
        self.tenure.stop().await;
    }

    pub(crate) async fn connect(&self) -> h2::client::SendRequest<Bytes> {
        handshake(UnixStream::connect(&self.socket).await.unwrap()).await.unwrap()
    }
}

/// Sends a whole call.
pub(crate) async fn send(
    requests: &mut h2::client::SendRequest<Bytes>,
    path: &str,
    message: &[u8],
) -> h2::client::ResponseFuture {
    let (response, mut body) = send_head(requests, path);
    body.send_data(framed(message), true).unwrap();
    response
}

/// Sends the headers of a call and nothing else.
pub(crate) fn send_head(
    requests: &mut h2::client::SendRequest<Bytes>,
    path: &str,
) -> (h2::client::ResponseFuture, h2::SendStream<Bytes>) {
    requests.send_request(grpc_request("http://admin", path), false).unwrap()
}

/// Returns the message of a response, or its error.
pub(crate) async fn answer_of(response: h2::client::ResponseFuture) -> Result<Bytes, Status> {
    let response = response.await.unwrap();
    if let Some(status) = Status::from_header_map(response.headers()) {
        return Err(status);
    }
    let mut body = response.into_body();
    let mut answer = read_body(&mut body).await.unwrap();
    let status = Status::from_header_map(&body.trailers().await.unwrap().unwrap()).unwrap();
    assert_eq!(status.code(), Code::Ok);
    Ok(answer.split_off(5).freeze())
}

/// Returns the piece and the end of a history with one put, at revision 2.
pub(crate) fn history() -> (Vec<u8>, Vec<u8>) {
    let kv = KeyValue { key: b"k", create_revision: 2, mod_revision: 2, version: 1, value: b"secret", lease: 0 };
    let put = PastChange { at: Revision { main: 2, sub: 0 }, is_tombstone: false, stored: kv.encode() };
    let piece = Piece { changes: vec![put], ..Piece::default() };
    let end = HistoryEnd { revision: 2, compact_revision: -1, auth: None };
    (piece.encode().to_vec(), end.encode().to_vec())
}
