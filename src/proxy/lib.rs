//! The HTTP proxy that serves routes, in a process of its own.
