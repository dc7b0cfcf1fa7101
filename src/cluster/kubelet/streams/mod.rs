//! Serves exec, attach, logs and port-forward for the pods of this node.

mod copy;
mod find;
mod log;
mod node;
