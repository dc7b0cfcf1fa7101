//! `orc` and `orc --help`: list the commands under headings, which clap does not support for subcommands.

type Groups = &'static [(&'static str, &'static [&'static str])];

/// The commands that `orc` alone lists.
const SHORT_GROUPS: Groups = &[
    (
        "Daily commands",
        &[
            "up", "ps", "logs", "exec", "debug", "why", "restart", "plan", "rollback", "down",
        ],
    ),
    (
        "Also useful",
        &["run", "build", "compose", "ui", "doctor", "completion"],
    ),
];

/// Every command, by help heading.
const GROUPS: Groups = &[
    (
        "Compose",
        &["up", "down", "plan", "rollback", "compose", "source"],
    ),
    (
        "Containers",
        &[
            "run",
            "exec",
            "debug",
            "ps",
            "logs",
            "create",
            "start",
            "stop",
            "restart",
            "kill",
            "rm",
            "attach",
            "wait",
            "pause",
            "unpause",
            "rename",
            "update",
            "top",
            "stats",
            "port",
            "cp",
            "diff",
            "export",
            "commit",
            "container",
        ],
    ),
    (
        "Images",
        &[
            "build", "images", "pull", "push", "tag", "rmi", "history", "import", "save", "load",
            "image", "builder",
        ],
    ),
    ("Registries", &["login", "logout", "registry"]),
    ("Networking", &["network", "route"]),
    ("Data", &["volume", "backup"]),
    (
        "Monitoring and troubleshooting",
        &[
            "why", "inspect", "events", "usage", "doctor", "alerts", "ui",
        ],
    ),
    (
        "Cluster",
        &[
            "swarm", "node", "service", "stack", "secret", "config", "apply", "delete", "kube",
            "lab",
        ],
    ),
    (
        "System",
        &[
            "info",
            "version",
            "system",
            "context",
            "daemon",
            "completion",
        ],
    ),
];

const EXAMPLES: &str = "\
Examples:
  orc up -d --wait                   start the project in this directory
  orc logs -f web                    follow the logs of service `web`
  orc exec web                       open a shell in service `web`
  orc --env-name production up       deploy to an environment of the project
  orc run --rm -it busybox sh        open a shell in a new container
";

/// Replaces the top-level help with one built from [`GROUPS`].
pub(crate) fn with_grouped_help(command: clap::Command) -> clap::Command {
    let help = render_help(&command);
    command.override_help(help)
}

#[cfg(test)]
pub(crate) fn command<C: clap::CommandFactory>() -> clap::Command {
    with_grouped_help(C::command())
}

/// The help of `orc` without arguments.
pub(crate) fn short(command: &clap::Command) -> String {
    format!(
        "Usage: orc COMMAND\n{}\n{EXAMPLES}\n`orc --help` lists all commands, and `orc COMMAND --help` explains one.\n",
        list(command, SHORT_GROUPS)
    )
}

fn list(command: &clap::Command, groups: Groups) -> String {
    let mut text = String::new();
    let about = |name: &str| {
        let subcommand = command
            .find_subcommand(name)
            .filter(|subcommand| !subcommand.is_hide_set())?;
        Some(format!("  {name:<11} {}\n", subcommand.get_about()?))
    };
    for (title, names) in groups {
        text.push_str(&format!("\n{title}:\n"));
        text.extend(names.iter().copied().filter_map(about));
    }
    text
}

fn render_help(command: &clap::Command) -> String {
    let mut text = String::from(
        "A container engine with built-in Compose, Swarm and Kubernetes.\n\nUsage: orc [FLAGS] COMMAND\n",
    );
    text.push_str(&list(command, GROUPS));
    text.push_str("\nFlags:\n");
    for flag in command
        .get_arguments()
        .filter(|flag| !flag.is_positional() && !flag.is_hide_set())
    {
        let short = flag
            .get_short()
            .map_or("    ".into(), |short| format!("-{short}, "));
        let long = flag.get_long().unwrap_or_default();
        let value = flag
            .get_value_names()
            .filter(|_| flag.get_action().takes_values());
        let value = value
            .map(|names| format!(" {}", names.join(" ")))
            .unwrap_or_default();
        let env = flag
            .get_env()
            .map(|name| format!(" [{}]", name.to_string_lossy()))
            .unwrap_or_default();
        let help = flag.get_help().map(ToString::to_string).unwrap_or_default();
        text.push_str(&flag_lines(
            &format!("{short}--{long}{value}"),
            &(help + &env),
        ));
    }
    text.push_str(&flag_lines(
        "-h, --help",
        "Print help; `orc COMMAND --help` for a command",
    ));
    text.push('\n');
    text.push_str(EXAMPLES);
    text
}

/// A flag and its help, wrapped at word boundaries to fit an 80-column terminal.
fn flag_lines(flag: &str, help: &str) -> String {
    const INDENT: usize = 31;
    let (mut lines, mut line) = (String::new(), format!("  {flag}"));
    for word in help.split_whitespace() {
        if line.len() + 1 + word.len() > 80 {
            lines += &(std::mem::take(&mut line) + "\n");
        }
        line = format!("{line:<INDENT$} {word}");
    }
    lines + &line + "\n"
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory;

    use crate::command::Cli;

    use super::*;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let command = Cli::command();
        let known: BTreeSet<&str> = command
            .get_subcommands()
            .filter(|command| !command.is_hide_set())
            .map(clap::Command::get_name)
            .chain(["daemon", "lab"])
            .collect();
        let listed: Vec<&str> = GROUPS
            .iter()
            .flat_map(|(_, names)| names.iter().copied())
            .collect();
        assert_eq!(listed.iter().copied().collect::<BTreeSet<_>>(), known);
        assert_eq!(listed.len(), known.len(), "a command is listed twice");
    }

    #[test]
    fn the_overview_fits_80_columns() {
        for line in (render_help(&Cli::command()) + &short(&Cli::command())).lines() {
            assert!(line.chars().count() <= 80, "{line}");
        }
    }

    #[test]
    fn command_tree_passes_clap_assertions() {
        with_grouped_help(crate::command::tree(&crate::external::ExternalDaemon)).debug_assert();
    }

    #[test]
    fn every_command_and_flag_has_help() {
        fn check(command: &clap::Command) {
            for subcommand in command.get_subcommands() {
                assert!(
                    subcommand.get_about().is_some(),
                    "{} has no help",
                    subcommand.get_name()
                );
                check(subcommand);
            }
            for flag in command.get_arguments().filter(|flag| !flag.is_hide_set()) {
                assert!(
                    flag.get_help().is_some(),
                    "{} of {} has no help",
                    flag.get_id(),
                    command.get_name()
                );
            }
        }
        check(&command::<Cli>());
    }
}
