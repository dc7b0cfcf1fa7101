//! Tests of the protocol over in-memory connections. `tests/compat/clients/buildx.txt` runs the real clients.

mod contexts;
mod control;
mod session;
