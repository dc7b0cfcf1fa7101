//! Carries operations out. Decides nothing but whether a step failed, and in which words.

pub(crate) mod anonymous;
mod given;
mod hooks;
mod identity;
pub(crate) mod make;
mod orphans;
pub(crate) mod outcome;
pub(crate) mod projection;
pub(crate) mod remove;
mod restored;
pub(crate) mod run;
pub(crate) mod see;
pub(crate) mod stop;
mod withdraw;
