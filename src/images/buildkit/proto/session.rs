//! Messages of the services that a client offers in its session.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

// The values of `Packet::kind`.
pub(crate) const PACKET_STAT: i32 = 0;
pub(crate) const PACKET_REQ: i32 = 1;
pub(crate) const PACKET_DATA: i32 = 2;
pub(crate) const PACKET_FIN: i32 = 3;
pub(crate) const PACKET_ERR: i32 = 4;

/// A message of fsutil's file transfer protocol.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Packet {
    #[prost(int32, tag = "1")]
    pub(crate) kind: i32,
    #[prost(message, optional, tag = "2")]
    pub(crate) stat: Option<Stat>,
    #[prost(uint32, tag = "3")]
    pub(crate) id: u32,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) data: Bytes,
}

/// Paths are declared as strings, but need not be UTF-8. `mod_time` is in nanoseconds.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Stat {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) path: Vec<u8>,
    #[prost(uint32, tag = "2")]
    pub(crate) mode: u32,
    #[prost(uint32, tag = "3")]
    pub(crate) uid: u32,
    #[prost(uint32, tag = "4")]
    pub(crate) gid: u32,
    #[prost(int64, tag = "5")]
    pub(crate) size: i64,
    #[prost(int64, tag = "6")]
    pub(crate) mod_time: i64,
    #[prost(bytes = "vec", tag = "7")]
    pub(crate) linkname: Vec<u8>,
    #[prost(int64, tag = "8")]
    pub(crate) devmajor: i64,
    #[prost(int64, tag = "9")]
    pub(crate) devminor: i64,
    #[prost(btree_map = "string, bytes", tag = "10")]
    pub(crate) xattrs: BTreeMap<String, Vec<u8>>,
}

/// Also `GetSecretResponse` and `ReadFileResponse`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct BytesMessage {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) data: Bytes,
}

/// `GetSecretRequest`, `CheckAgentRequest` and `CredentialsRequest`, whose ID is a host.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct IdRequest {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct CredentialsResponse {
    #[prost(string, tag = "1")]
    pub(crate) username: String,
    #[prost(string, tag = "2")]
    pub(crate) secret: String,
}
