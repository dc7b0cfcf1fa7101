//! Runs Docker's CLI plugins when orc is called as `docker`.

use std::collections::BTreeMap;
use std::env::consts::EXE_SUFFIX;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use clap::ArgMatches;
use orc_base::{Context as _, Error, Result};
use orc_commands::exit::Outcome;
use orc_deploy::programs::{PLUGIN_DIRS, is_executable};
use orc_docker_api::version::{BUILDX, COMPOSE, equivalent};
use serde_json::{Value, json};

use crate::build::builder_names::BuilderNames;
use crate::client_flags::variable;
use crate::endpoint::DaemonEndpoint;

const METADATA_TIMEOUT: Duration = Duration::from_secs(10);
/// The commands of Docker's buildx that work with orc's builder.
const BUILDX_COMMANDS: [&str; 2] = ["bake", "imagetools"];

fn installed(endpoint: &DaemonEndpoint) -> BTreeMap<String, PathBuf> {
    let home = endpoint.client.directory();
    let config = home.as_ref().and_then(|home| {
        serde_json::from_slice::<Value>(&std::fs::read(home.join("config.json")).ok()?).ok()
    });
    let extra: Vec<PathBuf> = config
        .and_then(|config| serde_json::from_value(config["cliPluginsExtraDirs"].clone()).ok())
        .unwrap_or_default();
    let directories = extra
        .into_iter()
        .chain(home.map(|home| home.join("cli-plugins")))
        .chain(PLUGIN_DIRS.map(PathBuf::from));
    let named = |path: PathBuf| {
        let name = path
            .file_name()?
            .to_str()?
            .strip_prefix("docker-")?
            .strip_suffix(EXE_SUFFIX)?
            .to_owned();
        is_executable(&path).then_some((name, path))
    };
    // Reversed, so that the first directory wins.
    directories
        .rev()
        .flat_map(|directory| orc_base::fs::list(&directory).unwrap_or_default())
        .filter_map(named)
        .collect()
}

async fn metadata(path: &Path) -> Result<Value> {
    let output = tokio::process::Command::new(path)
        .arg("docker-cli-plugin-metadata")
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(METADATA_TIMEOUT, output)
        .await
        .ok()
        .and_then(Result::ok);
    let metadata = output.and_then(|output| serde_json::from_slice::<Value>(&output.stdout).ok());
    metadata
        .filter(|metadata| metadata["SchemaVersion"].is_string())
        .ok_or_else(|| {
            Error::invalid(format!(
                "{} is not a Docker CLI plugin: it prints no metadata",
                path.display()
            ))
        })
}

/// The plugin for a command that orc lacks. `matches` has the command as an external subcommand.
pub(crate) fn find(
    endpoint: &DaemonEndpoint,
    matches: &ArgMatches,
    tree: impl Fn() -> clap::Command,
) -> Option<PathBuf> {
    let (name, arguments) = matches.subcommand()?;
    let path = installed(endpoint).remove(name)?;
    let is_external = if name == "buildx" {
        let mut words = arguments.get_many::<OsString>("")?;
        let mut word = words.next()?.to_str()?;
        // `--builder` is the only flag of buildx itself that has a value.
        while word.starts_with('-') {
            word = words.nth(usize::from(word == "--builder"))?.to_str()?;
        }
        BUILDX_COMMANDS.contains(&word)
    } else {
        tree().find_subcommand(name).is_none()
    };
    is_external.then_some(path)
}

/// Docker's buildx does not know the names from `builder create`. Its default builder is the one that they stand for.
fn without_created_builder(endpoint: &DaemonEndpoint, args: &[OsString]) -> Vec<OsString> {
    let builders = BuilderNames::new(endpoint);
    let is_created = |name: Option<&str>| name.is_some_and(|name| builders.is_created(name));
    let (mut kept, mut rest) = (Vec::new(), args.iter().peekable());
    while let Some(arg) = rest.next() {
        let is_dropped = is_created(arg.to_str().and_then(|arg| arg.strip_prefix("--builder=")))
            || arg == "--builder" && rest.next_if(|name| is_created(name.to_str())).is_some();
        kept.extend((!is_dropped).then(|| arg.clone()));
    }
    kept
}

/// As in Docker, a plugin also gets the global flags.
pub(crate) async fn run(endpoint: &DaemonEndpoint, path: &Path, args: &[OsString]) -> Outcome {
    metadata(path).await?;
    let mut command = Command::new(path);
    command
        .args(without_created_builder(endpoint, &args[1..]))
        .env("DOCKER_CLI_PLUGIN_ORIGINAL_CLI_COMMAND", &args[0]);
    if variable("BUILDX_BUILDER").is_some_and(|name| BuilderNames::new(endpoint).is_created(&name))
    {
        command.env_remove("BUILDX_BUILDER");
    }
    if endpoint.context_name() == "default" {
        command.env("DOCKER_HOST", endpoint.context_endpoint("default")?.host);
    }
    Ok(Err(orc_base::os::replace_process(&mut command))
        .context(|| format!("run {}", path.display()))?)
}

/// `ClientInfo.Plugins` of `info`.
pub(crate) async fn list(endpoint: &DaemonEndpoint) -> Value {
    let mut all = BTreeMap::new();
    for (name, version) in [("buildx", BUILDX), ("compose", COMPOSE)] {
        let version = format!("v{}", equivalent(version, env!("CARGO_PKG_VERSION")));
        all.insert(name.to_owned(), json!({ "SchemaVersion": "0.1.0", "Vendor": "orc", "Version": version, "ShortDescription": "Built in", "Name": name, "Path": "" }));
    }
    for (name, path) in installed(endpoint) {
        if !all.contains_key(&name)
            && let Ok(mut plugin) = metadata(&path).await
        {
            (plugin["Name"], plugin["Path"]) = (json!(name), json!(path.to_string_lossy()));
            all.insert(name, plugin);
        }
    }
    all.into_values().collect()
}
