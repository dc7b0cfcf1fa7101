//! Converts between Kubernetes' protobuf encoding of built-in types and JSON.
//!
//! `kubectl create deployment`, `create token`, `auth can-i` and others send only protobuf. `orc_kube::messages`
//! lists the number, name and type of each message field, and `schema` parses it. `wire` has the wire format,
//! and `scalar` reads messages that are a single value in JSON.
//!
//! The `k8s-pb` crate is not used because it has the messages as Rust types (39,000 lines to compile) but no
//! conversion to JSON. `tools/kube-tables` generates the table.

pub mod decode;
pub(crate) mod encode;

mod scalar;
pub(crate) mod wire;
