//! Decodes Kubernetes' protobuf encoding of built-in types to JSON.
//!
//! `kubectl create deployment`, `create token`, `auth can-i` and others send only protobuf. Responses are
//! always JSON, so there is no encoder. `messages.txt` lists the number, name and type of each message field,
//! and `schema` parses it. `wire` reads the wire format, `scalar` handles messages that are a single value in
//! JSON, and `decode` combines them.
//!
//! The `k8s-pb` crate is not used because it has the messages as Rust types (39,000 lines to compile) but no
//! conversion to JSON. `tools/kube-tables` generates the table.

pub mod decode;

mod scalar;
pub(crate) mod schema;
mod wire;
