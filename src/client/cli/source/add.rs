//! `orc source add`.

use std::net::SocketAddr;

use clap::Args;
use orc_base::{Context, Error, Result, id, text};
use orc_commands::input;
use orc_compose::grants;
use orc_deploy::source::checkout::allow_flags;
use orc_deploy::source::control;
use orc_docker_api::sources::{Definition, Report, Secrets, Settings, Sources, WEBHOOK};
use orc_host::ingress::settings::PositiveDuration;
use orc_terminal::{escape, out, prompt, terminal};

use crate::source::files::{self, MAX_FILE_BYTES};

/// Deploy a project from a Git repository, now and after every push
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc source add https://git.example.com/shop.git#main\n  \
    orc source add git@git.example.com:all.git#main:shop --ssh-key deploy.key --sops-key age.key --webhook\n\n\
    The daemon fetches the repository. Keys and added files are read here, and stored with the source.")]
pub(crate) struct Add {
    /// Project name [default: from the Compose file, or its directory]
    #[arg(short, long, value_name = "NAME")]
    project_name: Option<String>,
    /// Compose file in the repository; if repeated, later files override earlier ones
    #[arg(short, long, value_name = "FILE")]
    file: Vec<String>,
    /// File of environment variables in the repository, to use instead of .env
    #[arg(long, value_name = "FILE")]
    env_file: Vec<String>,
    /// Enable a profile
    #[arg(long, value_name = "PROFILE")]
    profile: Vec<String>,
    /// Set a variable for the Compose files
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Add a local file that is not committed, such as .env, to each checkout at this relative path;
    /// unless it has another local name, each `orc up` updates it
    #[arg(long, value_name = "PATH[=LOCAL_FILE]")]
    with_file: Vec<String>,
    /// Private SSH key for the repository, without a passphrase [default: that of the daemon's user]
    #[arg(long, value_name = "FILE")]
    ssh_key: Option<String>,
    /// SSH host keys of the Git server [default: the one that it presents now]
    #[arg(long, value_name = "FILE", requires = "ssh_key")]
    known_hosts: Option<String>,
    /// File with an access token, or USER:TOKEN, for HTTPS
    #[arg(long, value_name = "FILE")]
    token_file: Option<String>,
    /// File with the age key for the repository's SOPS files
    #[arg(long, value_name = "FILE")]
    sops_key: Option<String>,
    /// Grant commits access to the host, such as privileged or bind=/srv/data
    #[arg(long, value_name = "ACCESS", value_parser = grants::parse)]
    allow: Vec<String>,
    /// Grant the access that the current commit needs, without asking
    #[arg(short, long)]
    yes: bool,
    /// Time between polls
    #[arg(long, value_name = "DURATION", default_value = "1m")]
    interval: PositiveDuration,
    /// Maximum time to build a commit and for its services to become healthy
    #[arg(long, value_name = "DURATION", default_value = "30m")]
    timeout: PositiveDuration,
    /// Listen for a webhook from GitHub, Gitea or GitLab, and print its secret [default address: 0.0.0.0:9324]
    #[arg(long, value_name = "ADDRESS", num_args = 0..=1, require_equals = true, default_missing_value = "0.0.0.0:9324")]
    webhook: Option<SocketAddr>,
    /// File with the webhook's secret [default: a random one]
    #[arg(long, value_name = "FILE", requires = "webhook")]
    webhook_secret_file: Option<String>,
    /// Run the project on the cluster [default: where it runs]
    #[arg(long)]
    cluster: bool,
    /// Replace all settings, keys and grants of the project's source
    #[arg(long)]
    replace: bool,
    /// The repository, with a branch or tag and the project's directory or file in it
    #[arg(value_name = "URL[#BRANCH[:PATH]]")]
    repository: String,
}

fn read_text(file: Option<&String>) -> Result<Option<String>> {
    let Some(file) = file else {
        return Ok(None);
    };
    let text = text::decode(file, &input::read(file, MAX_FILE_BYTES)?)?
        .trim()
        .replace("\r\n", "\n");
    if text.is_empty() {
        return Err(Error::invalid(format!("{file} is empty")));
    }
    Ok(Some(text))
}

/// For a value of an HTTP header.
fn read_line(file: Option<&String>) -> Result<Option<String>> {
    match (file, read_text(file)?) {
        (Some(file), Some(text)) if text.contains(char::is_control) => {
            Err(Error::invalid(format!("{file} must have a single line")))
        }
        (_, text) => Ok(text),
    }
}

impl Add {
    fn secrets(&self) -> Result<Secrets> {
        let file = |text: &String| {
            let (path, local) = text.split_once('=').unwrap_or((text, text));
            Ok((files::stored_path(path), files::read(local)?))
        };
        Ok(Secrets {
            variables: input::build_args(&self.env)?,
            files: self.with_file.iter().map(file).collect::<Result<_>>()?,
            // ssh needs the last newline.
            ssh_key: read_text(self.ssh_key.as_ref())?.map(|key| key + "\n"),
            known_hosts: read_text(self.known_hosts.as_ref())?,
            token: read_line(self.token_file.as_ref())?,
            sops_key: read_text(self.sops_key.as_ref())?,
            webhook: read_line(self.webhook_secret_file.as_ref())?,
        })
    }

    pub(super) async fn run(self, sources: &dyn Sources, env_name: Option<String>) -> Result<()> {
        let seconds = |time: PositiveDuration| u32::try_from(time.0.as_secs()).unwrap_or(u32::MAX);
        let unmapped = self.with_file.iter().filter(|text| !text.contains('='));
        let mut definition = Definition {
            secrets: self.secrets()?,
            project: self.project_name.unwrap_or_default(),
            settings: Settings {
                repository: self.repository,
                files: self.file,
                env_files: self.env_file,
                env_name,
                followed_files: unmapped.map(|path| files::stored_path(path)).collect(),
                profiles: self.profile,
                prefers_cluster: self.cluster,
                grants: self.allow.into_iter().collect(),
                interval_seconds: seconds(self.interval),
                timeout_seconds: seconds(self.timeout),
                webhook: self.webhook,
            },
        };
        let found = sources
            .probe(definition.clone())
            .await
            .context(|| "on the server")?;
        confirm(&found, self.yes).await?;
        if let (None, Some(keys)) = (&self.known_hosts, &found.known_hosts) {
            keys.lines()
                .for_each(|key| out::note(&format!("Trusting the host key {}", escape::line(key))));
        }
        let project = found.project.parse()?;
        (definition.project, definition.secrets.known_hosts) = (found.project, found.known_hosts);
        definition.settings.grants.extend(found.missing_grants);
        // The forge already has the secret of a source that is replaced.
        let has_secret = definition.secrets.webhook.is_some()
            || sources
                .inspect(&project)
                .await
                .is_ok_and(|old| old.settings.webhook.is_some());
        let secret =
            (self.webhook.is_some() && !has_secret).then(|| id::hex(&id::random_bytes::<24>()));
        definition.secrets.webhook = definition.secrets.webhook.or(secret.clone());
        let number = sources.add(definition, self.replace).await?;
        out::note(&format!("Added the Git source of project {project}"));
        if let Some(address) = self.webhook {
            let host = if address.ip().is_unspecified() {
                format!("SERVER:{}", address.port())
            } else {
                address.to_string()
            };
            out::line(&format!(
                "Webhook URL: http://{host}{}",
                WEBHOOK.path(project.as_str())
            ));
            secret
                .iter()
                .for_each(|secret| out::line(&format!("Webhook secret: {secret}")));
        }
        let verdict =
            control::verdict(&control::follow(sources, &project, number, out::note).await?)?;
        out::line(&format!("{project}: {verdict}"));
        let error = sources.inspect(&project).await?.webhook_error;
        Error::all(
            error.map(|error| {
                Error::unavailable(error).within("the source polls, but has no webhook")
            }),
        )
    }
}

async fn confirm(found: &Report, yes: bool) -> Result<()> {
    let mut lines = found.unset_variables.clone();
    if !lines.is_empty() {
        lines.push("Set variables with `--env`, or add a file with `--with-file .env`.".into());
    }
    if !found.orphans.is_empty() {
        lines.push(format!(
            "Project {} already runs here, and would lose its services {}. If that is another project, choose a name with `-p`.",
            found.project,
            found.orphans.join(", ")
        ));
    }
    if !found.missing_grants.is_empty() {
        lines.push(format!(
            "Whoever can push to the branch gets this access to the host: {}",
            allow_flags(&found.missing_grants)
        ));
    }
    let text = Vec::from_iter(lines.iter().map(|line| escape::line(line))).join("\n");
    if yes || text.is_empty() {
        text.lines().for_each(out::note);
    } else if !terminal::stdin_is_terminal() {
        return Err(Error::denied(format!(
            "{text}\nnothing was added: pass those flags, or confirm with `--yes`"
        )));
    } else if !prompt::confirm_async(text).await? {
        return Err(Error::denied("not confirmed: nothing was added"));
    }
    Ok(())
}
