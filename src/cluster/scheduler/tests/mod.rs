//! Scheduler tests: the cluster state goes in as text, and placements and explanations come out as text.

mod sched;
mod why;
