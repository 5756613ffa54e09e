//! What a catalog says of its cell. The messages are protobuf, and grow with releases.

use prost::Message;

/// What it takes to build a cell again.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CellDescription {
    #[prost(message, repeated, tag = "1")]
    pub members: Vec<MemberDescription>,
    /// The certificates of its CAs, of which the first signs. Empty: the cell signs nothing.
    #[prost(string, tag = "2")]
    pub ca_pem: String,
    /// The value of `--cell-domain`.
    #[prost(string, tag = "3")]
    pub domain: String,
    /// The value of `--backup-interval`. A running cell writes at least every third interval.
    #[prost(uint64, tag = "4")]
    pub interval_seconds: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct MemberDescription {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, repeated, tag = "2")]
    pub peer_urls: Vec<String>,
    #[prost(string, repeated, tag = "3")]
    pub client_urls: Vec<String>,
}
