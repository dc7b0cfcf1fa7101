//! Node agent tests: complete pod lifecycles on a fake host, in simulated time.

mod admission;
mod harness;
mod hooks;
mod lifecycle;
mod probes;
mod resize;
mod restarts;
mod status;
mod streams;
mod volumes;
