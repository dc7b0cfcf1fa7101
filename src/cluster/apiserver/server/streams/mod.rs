//! The client-facing protocols of exec, attach, port-forward and logs.
//!
//! Pods are reached through the `NodeStreams` trait. Exec and attach use `channels` over WebSocket (RFC 6455)
//! or `spdy_exec` over SPDY. Port-forward uses `forward` (SPDY frames, directly or inside a WebSocket) or
//! `forward_channels`.

pub(in crate::server) mod channels;
pub(in crate::server) mod forward;
pub(in crate::server) mod websocket;

pub(super) mod forward_channels;
pub(super) mod logs;
mod spdy;
pub(super) mod spdy_exec;
pub(super) mod terminal;
mod transport;
