//! Node agent tests: complete pod lifecycles on a fake host, in simulated time.

mod harness;
mod lifecycle;
mod streams;
