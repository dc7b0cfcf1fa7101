//! Tests of the API server on a fake host, driven by this crate's client, by raw HTTP and by the real docker
//! CLI.

mod contract;
mod docker;
mod docker_cli;
mod docker_swarm;
mod formats;
mod fuzz;
mod http;
mod images;
mod streams;
mod support;
