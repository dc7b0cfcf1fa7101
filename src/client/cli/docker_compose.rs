//! Called as `docker-compose`, orc is `docker compose`.

use std::ffi::OsString;
use std::path::Path;

/// Flags that `docker-compose` takes before its command, and `docker` before `compose`.
const DOCKER_SWITCHES: [&str; 4] = ["-D", "--debug", "--tls", "--tlsverify"];
const DOCKER_OPTIONS: [&str; 8] = [
    "-c",
    "--context",
    "-H",
    "--host",
    "--log-level",
    "--tlscacert",
    "--tlscert",
    "--tlskey",
];

/// The equivalent command line of `docker`, or `args` if the program has another name.
pub fn expand(args: Vec<OsString>) -> Vec<OsString> {
    let program = args.first().and_then(|arg| Path::new(arg).file_name());
    if !program.is_some_and(|name| name == "docker-compose" || name == "docker-compose.exe") {
        return args;
    }
    let flags = <crate::project::ProjectFlags as clap::Args>::augment_args(clap::Command::new(""));
    let takes_value = |name: &str| {
        let mut options = flags
            .get_arguments()
            .filter(|flag| flag.get_action().takes_values());
        options.any(|flag| {
            flag.get_long()
                .is_some_and(|long| name == format!("--{long}"))
                || flag
                    .get_short()
                    .is_some_and(|short| name == format!("-{short}"))
        })
    };
    let (mut docker, mut compose) = (vec!["docker".into()], vec!["compose".into()]);
    let mut rest = args.into_iter().skip(1).peekable();
    while let Some(flag) = rest.next_if(|arg| arg.as_encoded_bytes().starts_with(b"-")) {
        let text = flag.to_string_lossy().into_owned();
        let name = text.split('=').next().unwrap_or_default();
        if name == "-v" || name == "--version" {
            compose.push("version".into());
            break;
        }
        let is_docker_option = DOCKER_OPTIONS.contains(&name);
        let has_value = name == text && (is_docker_option || takes_value(name));
        let list = if is_docker_option || DOCKER_SWITCHES.contains(&name) {
            &mut docker
        } else {
            &mut compose
        };
        list.push(flag);
        list.extend(rest.next_if(|_| has_value));
    }
    docker.into_iter().chain(compose).chain(rest).collect()
}
