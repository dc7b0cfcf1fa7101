//! HTTP routes: their settings, the table that the proxy serves, and what it reports.

pub mod table;
pub mod traffic;
