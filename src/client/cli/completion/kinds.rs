//! Decides what an argument is completed with, by the name that the help gives its value.

use std::ffi::OsStr;
use std::sync::Arc;

use clap::{Arg, Command};
use clap_complete::ArgValueCompleter;
use orc_host::container::State;

use crate::completion::names::{Kind, Line};

/// Gives the arguments of `command`, which is at `path`, and of its subcommands their completers.
pub(super) fn attach(command: Command, path: &[&str], line: &Arc<Line>) -> Command {
    let command = command.mut_args(|arg| {
        let (kinds, suffix) = of(path, &arg);
        if kinds.is_empty() {
            return arg;
        }
        let (line, id) = (line.clone(), arg.get_id().to_string());
        let (is_positional, is_trailing) = (arg.is_positional(), arg.is_trailing_var_arg_set());
        arg.add(ArgValueCompleter::new(move |current: &OsStr| {
            let given = if is_positional {
                line.values(&id)
            } else {
                Vec::new()
            };
            // What follows the name is a command for the container.
            if is_trailing && !given.is_empty() {
                return Vec::new();
            }
            let mut candidates = line.candidates(&kinds, suffix, &current.to_string_lossy());
            candidates.retain(|candidate| {
                !given
                    .iter()
                    .any(|name| candidate.get_value() == name.as_str())
            });
            candidates
        }))
    });
    command.mut_subcommands(|inner| {
        let name = inner.get_name().to_owned();
        attach(inner, &[path, &[name.as_str()]].concat(), line)
    })
}

/// The kinds of an argument's values, and what follows a name in them.
fn of(path: &[&str], arg: &Arg) -> (Vec<Kind>, &'static str) {
    use Kind::{
        ClusterServices, Containers, Contexts, DeployedServices, Files, Images, Networks, Nodes,
        Profiles, Projects, Services, Volumes,
    };

    let value = arg
        .get_value_names()
        .and_then(<[_]>::first)
        .map_or("", |name| name.as_str());
    let takes_images = matches!(path, ["inspect" | "debug"]) && value != "COMMAND";
    let path = path.strip_prefix(&["container"]).unwrap_or(path);
    let state: fn(&State) -> bool = match path {
        ["start"] => |state| !state.is_active(),
        ["unpause"] => |state| matches!(state, State::Paused { .. }),
        ["exec" | "attach" | "pause" | "top" | "port" | "stats"] => {
            |state| matches!(state, State::Running { .. })
        }
        ["stop" | "kill"] => State::is_active,
        _ => |_| true,
    };
    let (services, containers) = (DeployedServices(state), Containers(state));
    let is_service = value.starts_with("SERVICE");
    // `None` is the flag of a positional argument.
    let kinds = match (path, arg.get_long(), value) {
        (_, _, "FILE" | "DIR" | "PATH|URL|-")
            if arg.get_value_hint() == clap::ValueHint::Unknown =>
        {
            vec![Files]
        }
        (["lab", ..], _, "NODE" | "NODES") | (["context", "create"], None, _) => vec![],
        ([], Some("context"), _) | (_, _, "CONTEXT") => vec![Contexts],
        (_, Some("project-name"), _) | (_, _, "PROJECT" | "STACK") => vec![Projects],
        (_, _, "PROFILE") => vec![Profiles],
        (_, _, "NODE") => vec![Nodes],
        (["service", ..], _, _) if is_service => vec![ClusterServices],
        _ if is_service => vec![Services],
        (_, _, "IMAGE") | (["images"] | ["image", "ls" | "inspect"], None, _) => vec![Images],
        (_, _, "NETWORK") | (["network", "inspect"], None, _) => vec![Networks],
        (["run" | "create"] | ["compose", "run"], Some("volume"), _) => {
            return (vec![Volumes, Files], ":");
        }
        (_, _, "VOLUME") | (["volume", "inspect"], None, _) => vec![Volumes],
        (["cp"], None, _) => return (vec![services, containers, Files], ":"),
        (["compose", "cp"], None, _) => return (vec![Services, Files], ":"),
        (_, Some(_), "CONTAINER" | "CONTAINER[:NAME]") => vec![containers],
        (_, None, _) if takes_images => vec![services, containers, Images],
        (_, None, "CONTAINER") | ([_], None, "NAME") | (["network", "trace"], None, "FROM") => {
            vec![services, containers]
        }
        _ => vec![],
    };
    (kinds, if value == "SERVICE=NUMBER" { "=" } else { "" })
}
