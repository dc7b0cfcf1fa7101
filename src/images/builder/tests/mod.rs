//! Tests of whole builds, with a fake runner for `RUN` steps.

mod cache;
mod contexts;
mod copy;
mod escapes;
mod keys;
mod results;
mod run;
mod session;
mod support;
