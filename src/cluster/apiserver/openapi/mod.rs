//! The OpenAPI documents that kubectl uses to explain, validate and merge objects: one v3 document per group
//! version, and one v2 document as JSON or protobuf.
//!
//! `schemas` builds the kinds' schemas and list merge extensions from `orc_kube::schema`, and `paths` lists
//! each kind's operations.

pub mod documents;

mod paths;
pub(crate) mod protobuf;
mod schemas;
