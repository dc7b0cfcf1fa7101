//! Tests of layer extraction, with malicious archives and with those that GNU tar writes.

mod configs;
mod corpus;
mod differential;
mod erofs;
mod listings;
mod readers;
mod tar;
mod tree;
