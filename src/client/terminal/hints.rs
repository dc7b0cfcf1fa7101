//! Completes the commands that messages suggest, so that they act on the same daemon and project when pasted.
//!
//! A message, also one from the daemon, writes a command as `` `orc why web` ``. After `orc --context prod up`, it is
//! printed as `` `orc --context prod why web` ``. A command for another machine is followed by "there" or "on …", and
//! stays as it is.

use std::borrow::Cow;

use parking_lot::Mutex;

const START: &str = "`orc ";
/// These need no daemon, act only on the host that runs them, or are not for the user to run.
const UNSELECTED: [&str; 8] = [
    "completion",
    "context",
    "daemon",
    "lab",
    "login",
    "system dial-stdio",
    "system install",
    "system uninstall",
];

static SELECTION: Mutex<Option<Selection>> = Mutex::new(None);

/// The flags that the command line had, quoted for a shell.
#[derive(Debug, Default)]
pub struct Selection {
    /// The contexts are Docker's, which orc finds only under that name.
    pub as_docker: bool,
    /// The flags before the command.
    pub daemon: Vec<String>,
    /// The flags that select a project or a repository, each with the commands that take it.
    pub subject: Vec<(&'static [&'static str], String)>,
}

/// Applies to all later messages.
pub fn select(selection: Selection) {
    *SELECTION.lock() = Some(selection);
}

/// Adds the selection to the commands in `message`. Not for data.
pub fn complete(message: &str) -> Cow<'_, str> {
    match &*SELECTION.lock() {
        Some(selection) if message.contains(START) => selection.complete(message).into(),
        _ => message.into(),
    }
}

impl Selection {
    fn complete(&self, message: &str) -> String {
        let (mut text, mut rest) = (String::new(), message);
        while let Some((before, inner)) = rest.split_once(START)
            && let Some((command, after)) = inner.split_once('`')
        {
            // A message that starts with a command is about the one that has failed.
            let is_subject = text.is_empty() && before.is_empty();
            let is_elsewhere = after.starts_with(" there") || after.starts_with(" on ");
            let is_complete = command.starts_with('-')
                || command.ends_with("--help")
                || UNSELECTED.iter().any(|name| command.starts_with(name));
            if is_subject || is_elsewhere || is_complete {
                text.extend([before, START, command, "`"]);
            } else {
                text.extend([before, "`", &self.command_line(command), "`"]);
            }
            rest = after;
        }
        text + rest
    }

    fn command_line(&self, command: &str) -> String {
        let mut words = command.split(' ');
        let name = words.next().unwrap_or_default();
        let subject = self.subject.iter().filter(|(commands, flag)| {
            commands.contains(&name)
                && !command.contains(flag)
                && !command.starts_with("compose ls")
        });
        let mut line = vec![if self.as_docker { "docker" } else { "orc" }];
        line.extend(self.daemon.iter().map(String::as_str));
        line.push(name);
        line.extend(subject.map(|(_, flag)| flag.as_str()));
        line.extend(words);
        line.join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completes_only_the_commands_for_the_selected_daemon() {
        let selection = Selection {
            as_docker: false,
            daemon: vec!["--context prod".into()],
            subject: vec![(&["up", "down"], "-p shop".into())],
        };
        assert_eq!(
            selection.complete("see `orc route ca`, `orc why web` or `orc up --build`, `x"),
            "see `orc --context prod route ca`, `orc --context prod why web` or \
             `orc --context prod up -p shop --build`, `x"
        );
        for message in [
            "node n2 is not down: run `orc swarm leave` on that node",
            "the data root cannot be written: run `orc doctor` there",
            "`orc daemon` acts on this host",
            "use `orc --context NAME kube clone`, or see `orc up --help` and `orc context ls`",
            "configure its init system to run `orc daemon run` at boot",
            "an open `orc quote",
        ] {
            assert_eq!(selection.complete(message), message);
        }
    }
}
