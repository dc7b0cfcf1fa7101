//! `orc apply`: what files say is in the cluster; and `orc delete`, the way back.

pub(crate) mod command;
pub(crate) mod delete;
