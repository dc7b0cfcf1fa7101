//! Applies instructions to an image config, and formats their history entries.
//!
//! Variables must already be expanded. `RUN`, `COPY`, `ADD` and `ARG` do not change the config and are
//! handled by the planner. `commit` and `import` use this module through [`apply_changes`].

use orc_base::{Error, Result, units};
use orc_host::image::{Healthcheck, ImageConfig};
use orc_registry::oci::config;

use crate::syntax::ast::{Command, Kind, Pair};
use crate::syntax::environment::{Environment, MAX_VARIABLES};
use crate::syntax::expand::Expander;
use crate::syntax::{parse, paths, ports};

/// Runs shell-form commands if the image sets no `SHELL`.
pub const DEFAULT_SHELL: [&str; 2] = ["/bin/sh", "-c"];

/// The image metadata that instructions modify.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Metadata {
    pub config: ImageConfig,
    /// Set by `MAINTAINER`.
    pub author: String,
    /// Whether `CMD` was set since the config was inherited. If so, a later `ENTRYPOINT` does not reset it.
    pub command_set: bool,
}

impl Metadata {
    /// Applies an instruction and returns its history entry, if it has one. Fails on an invalid value, such
    /// as port 70000.
    pub fn apply(&mut self, kind: &Kind) -> Result<Option<String>> {
        let config = &mut self.config;
        Ok(Some(match kind {
            Kind::Add(_) | Kind::Copy(_) | Kind::Run(_) | Kind::Arg(_) => return Ok(None),
            Kind::Cmd(command) => {
                let words = command_argv(config, command);
                self.command_set = true;
                let line = format!("CMD {}", go_quote(&words));
                config.command = Some(words).filter(|words| !words.is_empty());
                line
            }
            Kind::Entrypoint(command) => {
                let words = command_argv(config, command);
                let line = format!("ENTRYPOINT {}", go_quote(&words));
                config.entrypoint = Some(words).filter(|words| !words.is_empty());
                if !self.command_set {
                    // The inherited `CMD` was meant for the inherited entrypoint.
                    config.command = None;
                }
                line
            }
            Kind::Env(pairs) => {
                for pair in pairs {
                    set_env(&mut config.env, &pair.name, &pair.value)?;
                }
                format!("ENV {}", format_pairs(pairs))
            }
            Kind::Label(pairs) => {
                let pair = |pair: &Pair| (pair.name.clone(), pair.value.clone());
                config.labels.extend(pairs.iter().map(pair));
                format!("LABEL {}", format_pairs(pairs))
            }
            Kind::Expose(words) => {
                let mut exposed = Vec::new();
                for word in words {
                    exposed.extend(ports::parse(word)?.exposed);
                }
                insert_sorted(&mut config.exposed_ports, &exposed);
                format!("EXPOSE [{}]", exposed.join(" "))
            }
            Kind::Healthcheck(check) => {
                config.healthcheck = Some(check.clone());
                format!("HEALTHCHECK {}", format_healthcheck(check))
            }
            Kind::Maintainer(author) => {
                self.author.clone_from(author);
                format!("MAINTAINER {author}")
            }
            Kind::OnBuild(trigger) => {
                config.on_build.push(trigger.clone());
                return Ok(None);
            }
            Kind::Shell(words) => {
                config.shell = Some(words.clone());
                format!("SHELL [{}]", words.join(" "))
            }
            Kind::StopSignal(signal) => {
                check_signal(signal)?;
                config.stop_signal = Some(signal.clone());
                format!("STOPSIGNAL {signal}")
            }
            Kind::User(user) => {
                if user.contains(char::is_whitespace) {
                    return Err(Error::invalid(format!(
                        "invalid user `{user}`: expected user, uid, user:group or uid:gid"
                    )));
                }
                config.user.clone_from(user);
                format!("USER {user}")
            }
            Kind::Volume(paths) => {
                if paths.iter().any(|path| path.trim().is_empty()) {
                    return Err(Error::invalid("VOLUME path must not be empty"));
                }
                insert_sorted(&mut config.volumes, paths);
                format!("VOLUME [{}]", paths.join(" "))
            }
            Kind::Workdir(path) => {
                config.working_dir = paths::absolute(&config.working_dir, path);
                format!("WORKDIR {}", config.working_dir)
            }
        }))
    }
}

/// Applies the `--change` options of `commit` and `import`. Each is one instruction that may modify only the
/// config. Variables are expanded from the config's environment.
///
/// Fails with `Invalid`, quoting the offending line.
pub fn apply_changes<T: AsRef<str>>(config: &mut ImageConfig, lines: &[T]) -> Result<()> {
    let mut metadata = Metadata {
        config: config.clone(),
        ..Metadata::default()
    };
    for line in lines {
        let line = line.as_ref();
        apply_change(&mut metadata, line).map_err(|error| {
            let excerpt = line.trim().chars().take(200);
            let excerpt: String = excerpt.flat_map(char::escape_debug).collect();
            Error::new(
                error.kind(),
                format!("`{excerpt}` is not a valid change command: {error}"),
            )
        })?;
    }
    *config = metadata.config;
    Ok(())
}

fn apply_change(metadata: &mut Metadata, line: &str) -> Result<()> {
    let instruction = parse::instruction(line)?;
    match instruction.kind {
        Kind::Add(_) | Kind::Copy(_) | Kind::Run(_) | Kind::Arg(_) | Kind::Maintainer(_) => {
            return Err(Error::invalid(
                "use CMD, ENTRYPOINT, ENV, EXPOSE, HEALTHCHECK, LABEL, ONBUILD, SHELL, STOPSIGNAL, USER, VOLUME or WORKDIR",
            ));
        }
        _ => {}
    }
    let environment = Environment::from_lines(&metadata.config.env);
    let kind = Expander::new('\\', &environment).kind(&instruction.kind)?;
    metadata.apply(&kind)?;
    config::validate(&metadata.config)
}

/// Returns the argv of a command. The shell form is wrapped in the image's shell.
pub(crate) fn command_argv(config: &ImageConfig, command: &Command) -> Vec<String> {
    match command {
        Command::Exec(words) => words.clone(),
        Command::Shell(line) => {
            let shell = config.shell.clone();
            let mut words = shell.unwrap_or_else(|| DEFAULT_SHELL.map(String::from).to_vec());
            words.push(line.clone());
            words
        }
    }
}

/// Sets a variable, keeping its position if it already exists. Fails on an invalid name.
pub(crate) fn set_env(env: &mut Vec<String>, name: &str, value: &str) -> Result<()> {
    if name.is_empty() || name.contains('=') {
        return Err(Error::invalid(format!(
            "invalid environment variable name `{name}`"
        )));
    }
    let line = format!("{name}={value}");
    let same = |line: &&mut String| {
        let (other, _) = line.split_once('=').unwrap_or((line, ""));
        other == name
    };
    let full = env.len() >= MAX_VARIABLES;
    match env.iter_mut().find(same) {
        Some(old) => *old = line,
        None if full => {
            return Err(Error::exhausted(format!(
                "too many environment variables (limit {MAX_VARIABLES})"
            )));
        }
        None => env.push(line),
    }
    Ok(())
}

/// Adds `more` to a sorted list without duplicates.
fn insert_sorted(list: &mut Vec<String>, more: &[String]) {
    list.extend(more.iter().cloned());
    list.sort();
    list.dedup();
}

fn format_pairs(pairs: &[Pair]) -> String {
    let pair = |pair: &Pair| format!("{}={}", pair.name, pair.value);
    pairs.iter().map(pair).collect::<Vec<_>>().join(" ")
}

/// Formats a list like Go's `%q`: `["a" "b"]`.
fn go_quote(words: &[String]) -> String {
    let word = |word: &String| {
        let escaped = word.chars().map(|c| match c {
            '"' => "\\\"".into(),
            '\\' => "\\\\".into(),
            '\n' => "\\n".into(),
            '\r' => "\\r".into(),
            '\t' => "\\t".into(),
            c if c.is_ascii_control() => format!("\\x{:02x}", c as u32),
            c if c.is_control() => format!("\\u{:04x}", c as u32),
            c => c.to_string(),
        });
        format!("\"{}\"", escaped.collect::<String>())
    };
    let words: Vec<String> = words.iter().map(word).collect();
    format!("[{}]", words.join(" "))
}

/// Formats a health check like Go's `%+v`.
fn format_healthcheck(check: &Healthcheck) -> String {
    let time = |time: Option<_>| units::format_duration(time.unwrap_or_default());
    format!(
        "{{Test:[{}] Interval:{} Timeout:{} StartPeriod:{} StartInterval:{} Retries:{}}}",
        check.test.join(" "),
        time(check.interval),
        time(check.timeout),
        time(check.start_period),
        time(check.start_interval),
        check.retries.unwrap_or_default()
    )
}

/// The signal names of signal(7). `RTMIN+n` and `RTMAX-n` are checked separately.
const SIGNALS: [&str; 34] = [
    "ABRT", "ALRM", "BUS", "CHLD", "CLD", "CONT", "FPE", "HUP", "ILL", "INT", "IO", "IOT", "KILL",
    "PIPE", "POLL", "PROF", "PWR", "QUIT", "SEGV", "STKFLT", "STOP", "SYS", "TERM", "TRAP", "TSTP",
    "TTIN", "TTOU", "URG", "USR1", "USR2", "VTALRM", "WINCH", "XCPU", "XFSZ",
];

fn check_signal(signal: &str) -> Result<()> {
    let upper = signal.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    let number = |text: &str| text.parse::<u8>().ok();
    let real_time = |base: &str, sign: char| match name.strip_prefix(base) {
        Some("") => true,
        Some(rest) => rest
            .strip_prefix(sign)
            .and_then(number)
            .is_some_and(|offset| offset <= 30),
        None => false,
    };
    let known = SIGNALS.contains(&name)
        || number(signal).is_some_and(|number| (1..=64).contains(&number))
        || real_time("RTMIN", '+')
        || real_time("RTMAX", '-');
    match known {
        true => Ok(()),
        false => Err(Error::invalid(format!(
            "invalid signal `{signal}`: expected a name or number such as SIGTERM, QUIT or 9"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn applies_commit_and_import_changes() {
        let mut config = ImageConfig {
            command: Some(vec!["old".into()]),
            env: vec!["HOME=/h".into()],
            ..ImageConfig::default()
        };
        apply_changes(
            &mut config,
            &[
                "entrypoint /run me",
                r#"CMD ["sh", "-c", "echo hi"]"#,
                "ENV A=1 B=\"two words\" C=x\\ y D=$HOME",
                "ENV A 3 4",
                "EXPOSE 80 53/UDP 8000-8001",
                "LABEL a=b \"c d\"=e",
                "USER 1000:1000",
                "VOLUME /data /more",
                "WORKDIR $HOME",
                "WORKDIR b/../c",
                "ONBUILD RUN x",
                "HEALTHCHECK --interval=5s --retries=2 CMD curl -f http://localhost/",
                "STOPSIGNAL SIGRTMIN+3",
            ],
        )
        .unwrap();
        assert_eq!(config.command.unwrap(), ["sh", "-c", "echo hi"]);
        assert_eq!(config.entrypoint.unwrap(), ["/bin/sh", "-c", "/run me"]);
        assert_eq!(
            config.env,
            ["HOME=/h", "A=3 4", "B=two words", "C=x y", "D=/h"]
        );
        let ports = ["53/udp", "80/tcp", "8000/tcp", "8001/tcp"];
        assert_eq!(config.exposed_ports, ports);
        assert_eq!(config.labels["c d"], "e");
        assert_eq!(config.volumes, ["/data", "/more"]);
        assert_eq!((&*config.user, &*config.working_dir), ("1000:1000", "/h/c"));
        assert_eq!(config.on_build, ["RUN x"]);
        assert_eq!(config.stop_signal.as_deref(), Some("SIGRTMIN+3"));
        let check = config.healthcheck.unwrap();
        assert_eq!(check.test, ["CMD-SHELL", "curl -f http://localhost/"]);
    }

    #[test]
    fn entrypoint_resets_inherited_cmd() {
        let mut config = ImageConfig {
            command: Some(vec!["old".into()]),
            ..ImageConfig::default()
        };
        apply_changes(&mut config, &["ENTRYPOINT [\"x\"]"]).unwrap();
        assert_eq!(config.command, None);
    }

    #[test]
    fn invalid_changes_are_rejected_atomically() {
        for bad in [
            "",
            "CMD",
            "RUN x",
            "COPY a b",
            "FROM a",
            "ARG a",
            "MAINTAINER a",
            "ENV A",
            "ENV =x",
            "ENV A='x",
            "EXPOSE http",
            "EXPOSE -1",
            "EXPOSE 70000",
            "EXPOSE 80/xyz",
            "EXPOSE 9-8",
            "USER a b",
            "LABEL a",
            "HEALTHCHECK curl",
            "HEALTHCHECK --every=5s CMD x",
            "HEALTHCHECK --retries=x CMD x",
            "SHELL sh",
            "VOLUME [\"\"]",
            "STOPSIGNAL 65",
            "STOPSIGNAL RTMIN+31",
            "USER a\nUSER b",
            "ENV A=${B:?}",
        ] {
            let before = ImageConfig::default();
            let mut config = before.clone();
            let error = apply_changes(&mut config, &["USER x", bad]).unwrap_err();
            assert!(error.to_string().contains("change command"), "{error}");
            assert_eq!(
                config, before,
                "a failed change must leave the config unmodified"
            );
        }
    }

    fn changed(lines: &[&str]) -> ImageConfig {
        let mut config = ImageConfig::default();
        apply_changes(&mut config, lines).unwrap();
        config
    }

    #[test]
    fn all_instructions() {
        let config = changed(&[
            r#"CMD ["sh", "-c", "echo hi"]"#,
            "entrypoint /run me",
            "ENV A=1 B=\"two words\" C=x\\ y",
            "ENV A 3 4",
            "EXPOSE 80 53/UDP 8000-8001",
            "LABEL a=b \"c d\"=e",
            "USER 1000:1000",
            "VOLUME /data /more",
            r#"VOLUME ["/with space"]"#,
            "WORKDIR /a",
            "WORKDIR b/../c",
            "ONBUILD RUN x",
            "HEALTHCHECK --interval=5s --retries=2 CMD curl -f http://localhost/",
            "STOPSIGNAL SIGQUIT",
        ]);
        assert_eq!(config.command.unwrap(), ["sh", "-c", "echo hi"]);
        assert_eq!(config.entrypoint.unwrap(), ["/bin/sh", "-c", "/run me"]);
        assert_eq!(config.env, ["A=3 4", "B=two words", "C=x y"]);
        assert_eq!(
            config.exposed_ports,
            ["53/udp", "80/tcp", "8000/tcp", "8001/tcp"]
        );
        assert_eq!(config.labels["c d"], "e");
        assert_eq!(config.volumes, ["/data", "/more", "/with space"]);
        assert_eq!((&*config.user, &*config.working_dir), ("1000:1000", "/a/c"));
        assert_eq!(config.on_build, ["RUN x"]);
        assert_eq!(config.stop_signal.as_deref(), Some("SIGQUIT"));
        let check = config.healthcheck.unwrap();
        assert_eq!(check.test, ["CMD-SHELL", "curl -f http://localhost/"]);
        assert_eq!(check.interval, Some(Duration::from_secs(5)));
        assert_eq!((check.retries, check.timeout), (Some(2), None));
    }

    #[test]
    fn shell_and_healthcheck_variants() {
        let config = changed(&[
            r#"SHELL ["/bin/bash", "-c"]"#,
            "CMD echo",
            r#"HEALTHCHECK --start-period=1m CMD ["true"]"#,
            "WORKDIR x",
        ]);
        assert_eq!(config.command.unwrap(), ["/bin/bash", "-c", "echo"]);
        let check = config.healthcheck.unwrap();
        assert_eq!(check.test, ["CMD", "true"]);
        assert_eq!(check.start_period, Some(Duration::from_secs(60)));
        assert_eq!(config.working_dir, "/x");
        let none = changed(&["HEALTHCHECK NONE"]).healthcheck.unwrap();
        assert_eq!(none.test, ["NONE"]);
    }
}
