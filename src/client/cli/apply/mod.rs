//! `orc apply` and `orc delete`: create, update and delete cluster objects from manifests.

pub(crate) mod command;
pub(crate) mod delete;
