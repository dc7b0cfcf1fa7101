//! orc: runs containers, and projects of several, on an engine of its own.
//!
//! This is the whole program: the command line (`cli`, `ui`), the daemon it talks to (`daemon`) with its part in a
//! cluster (`member`), and
//! the launcher that the daemon starts containers through, and the first process of a machine in a lab.
//! Which of them it is stands in the first word, and the last two are looked for before anything else is
//! set up: they, and the monitors that the launcher forks, have to stay small.

mod cli;
mod daemon;
#[cfg(target_env = "gnu")]
mod nss;
mod storage;

use orc_net::cluster::wireguard;

use crate::daemon::rootless::keeper;

#[global_allocator]
static ALLOCATOR: orc_node::allocator::Allocator = orc_node::allocator::Allocator;

fn main() {
    let words: Vec<std::ffi::OsString> = std::env::args_os().collect();
    // Also for the launcher, whose log shippers resolve host names.
    #[cfg(target_env = "gnu")]
    nss::use_builtin_services();
    if words.get(1).is_some_and(|word| word == "launcher") {
        std::process::exit(orc_runtime::run_launcher());
    }
    if words.get(1).is_some_and(|word| word == orc_lab::boot::WORD) {
        std::process::exit(orc_lab::boot::run());
    }
    if words
        .get(1)
        .is_some_and(|word| word == wireguard::process::WORD)
    {
        std::process::exit(wireguard::process::run());
    }
    if words.get(1).is_some_and(|word| word == keeper::WORD) {
        std::process::exit(keeper::run(words.get(2).map(Into::into)));
    }
    orc_base::commit::set(env!("ORC_COMMIT"));
    cli::command::main(&words)
}
