//! Tests of the protocol over in-memory connections. `tests/compat/clients/buildx.txt` runs the real clients.

mod control;
mod session;
