//! Tests of the whole proxy, over loopback sockets and through its control socket.

mod access;
mod federation;
mod lifecycle;
mod matching;
mod observability;
mod policies;
mod protocols;
mod support;
