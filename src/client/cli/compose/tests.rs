//! Checks that `orc compose` accepts every subcommand and flag of Docker Compose 5.
//!
//! The tests of each subcommand check what the flags do.

use clap::{Arg, Command};

use crate::command::Cli;
use crate::help;

/// The flags before the subcommand.
const GLOBAL_FLAGS: &str = "-f --file -p --project-name --profile --env-file --project-directory --parallel \
     --progress --ansi --all-resources --compatibility --dry-run";

/// Each subcommand with its flags.
const SUBCOMMANDS: &[(&str, &str)] = &[
    ("attach", "--detach-keys --index --no-stdin --sig-proxy"),
    (
        "bridge convert",
        "-o --output --templates -t --transformation",
    ),
    ("bridge transformations create", "-f --from"),
    ("bridge transformations list", "--format -q --quiet"),
    (
        "build",
        "--build-arg --builder --check -m --memory --no-cache --print --provenance --pull --push -q --quiet \
         --sbom --ssh --with-dependencies",
    ),
    (
        "commit",
        "-a --author -c --change --index -m --message -p --pause",
    ),
    (
        "config",
        "--environment --format --hash --images --lock-image-digests --models --networks --no-consistency \
         --no-env-resolution --no-interpolate --no-normalize --no-path-resolution -o --output --profiles \
         -q --quiet --resolve-image-digests --services --variables --volumes",
    ),
    ("convert", "--format --hash -o -q"),
    ("cp", "--all -a --archive -L --follow-link --index"),
    (
        "create",
        "--build --force-recreate --no-build --no-recreate --pull --quiet-pull --remove-orphans --scale -y --yes",
    ),
    ("down", "--remove-orphans --rmi -t --timeout -v --volumes"),
    ("events", "--json --since --until"),
    (
        "exec",
        "-d --detach -e --env --index -T --no-tty --privileged -u --user -w --workdir",
    ),
    ("export", "--index -o --output"),
    ("images", "--format -q --quiet"),
    ("kill", "--remove-orphans -s --signal"),
    (
        "logs",
        "-f --follow --index --no-color --no-log-prefix --since -n --tail -t --timestamps --until",
    ),
    ("ls", "-a --all --filter --format -q --quiet"),
    ("pause", ""),
    ("port", "--index --protocol"),
    (
        "ps",
        "-a --all --filter --format --no-trunc --orphans -q --quiet --services --status",
    ),
    (
        "publish",
        "--app --oci-version --resolve-image-digests --with-env -y --yes",
    ),
    (
        "pull",
        "--ignore-buildable --ignore-pull-failures --include-deps --policy -q --quiet",
    ),
    ("push", "--ignore-push-failures --include-deps -q --quiet"),
    ("restart", "--no-deps -t --timeout"),
    ("rm", "-f --force -s --stop -v --volumes"),
    (
        "run",
        "--build --cap-add --cap-drop -d --detach --entrypoint -e --env --env-from-file -i --interactive \
         -l --label --name --no-deps -T --no-TTY -p --publish -P --service-ports --pull -q --quiet \
         --quiet-build --quiet-pull --remove-orphans --rm --use-aliases -u --user -v --volume -w --workdir",
    ),
    ("scale", "--no-deps"),
    ("start", "--wait --wait-timeout"),
    ("stats", "-a --all --format --no-stream --no-trunc"),
    ("stop", "-t --timeout"),
    ("top", ""),
    ("unpause", ""),
    (
        "up",
        "--abort-on-container-exit --abort-on-container-failure --always-recreate-deps --attach \
         --attach-dependencies --build -d --detach --exit-code-from --force-recreate --menu --no-attach \
         --no-build --no-color --no-deps --no-log-prefix --no-recreate --no-start --pull --quiet-build \
         --quiet-pull --remove-orphans -V --renew-anon-volumes --scale -t --timeout --timestamps --wait \
         --wait-timeout -w --watch -y --yes",
    ),
    ("version", "-f --format --short"),
    ("volumes", "--format -q --quiet"),
    ("wait", "--down-project"),
    ("watch", "--no-up --prune --quiet"),
    ("alpha dry-run", ""),
    ("alpha viz", ""),
    ("alpha generate", ""),
];

/// Commands and flags that are exempt because they are not implemented yet.
const NOT_IMPLEMENTED: &[&str] = &[];

fn accepts(command: &Command, flag: &str) -> bool {
    let long = |arg: &Arg, name: &str| {
        let aliases = arg.get_all_aliases().unwrap_or_default();
        arg.get_long() == Some(name) || aliases.contains(&name)
    };
    let short = |arg: &Arg, name: char| {
        let aliases = arg.get_all_short_aliases().unwrap_or_default();
        arg.get_short() == Some(name) || aliases.contains(&name)
    };
    command
        .get_arguments()
        .any(|arg| match flag.strip_prefix("--") {
            Some(name) => long(arg, name),
            None => flag.chars().nth(1).is_some_and(|name| short(arg, name)),
        })
}

/// Returns the `flags` that `command` does not accept, each prefixed with `subcommand`.
fn missing_flags(command: &Command, subcommand: &str, flags: &str) -> Vec<String> {
    flags
        .split_whitespace()
        .filter(|flag| !accepts(command, flag))
        .map(|flag| format!("{subcommand} {flag}"))
        .collect()
}

#[test]
fn accepts_every_docker_compose_command_and_flag() {
    let root = help::command::<Cli>();
    let compose = root
        .find_subcommand("compose")
        .expect("find the compose subcommand");
    let mut absent = missing_flags(compose, "compose", GLOBAL_FLAGS);
    for (subcommand, flags) in SUBCOMMANDS {
        let mut words = subcommand.split(' ');
        match words.try_fold(compose, |command, word| command.find_subcommand(word)) {
            None => absent.push((*subcommand).to_owned()),
            Some(command) => absent.extend(missing_flags(command, subcommand, flags)),
        }
    }
    absent.retain(|name| !NOT_IMPLEMENTED.contains(&name.as_str()));
    assert!(
        absent.is_empty(),
        "commands or flags not accepted: {}",
        absent.join(", ")
    );
}

#[test]
fn detects_missing_flags() {
    let command = Command::new("x").arg(Arg::new("all").long("all").short('a').alias("every"));
    assert_eq!(
        missing_flags(&command, "x", "-a --all --every -b --some"),
        ["x -b", "x --some"]
    );
}
