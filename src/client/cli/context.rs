//! `orc context`: named daemon addresses.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use orc_apply::kubeconfig;
use orc_base::{Error, Kind, Result};
use orc_commands::exit::{OK, Outcome};
use orc_commands::remote::address::Address;
use orc_commands::remote::context::{Context, DEFAULT};
use orc_commands::remote::endpoint::Endpoint;
use orc_commands::remote::tcp::Tls;
use orc_notation::flags::parse_bool;
use orc_terminal::format::{Column, Format, Row};
use orc_terminal::out;

use crate::batch::for_each;
use crate::endpoint::DaemonEndpoint;
use crate::format_flags::FormatFlags;
use crate::inspect::{Object, OutputFormat};
use crate::swarm::provision::Install;

const COLUMNS: &[Column] = &[
    ("NAME", "Name"),
    ("DESCRIPTION", "Description"),
    ("DOCKER ENDPOINT", "DockerEndpoint"),
    ("ERROR", "Error"),
];

/// Manage contexts (named daemon addresses)
#[derive(Debug, Subcommand)]
pub(crate) enum Contexts {
    /// Create a context
    #[command(after_help = "Examples:\n  \
        orc context create prod --docker host=ssh://deploy@prod.example\n  \
        orc context install prod\n  \
        orc context create ha --docker host=ssh://n1,host=ssh://n2,host=ssh://n3\n  \
        orc context create eu --kubeconfig ci.yaml\n  \
        orc context create world --members eu,us")]
    Create {
        /// Copy this context [default: the current one, unless --docker is given]
        #[arg(long, value_name = "CONTEXT", conflicts_with_all = ["docker", "kubeconfig", "members"])]
        from: Option<String>,
        #[command(flatten)]
        settings: Settings,
    },
    /// Show details of contexts
    Inspect {
        /// Output format: json, or a Go template such as '{{.Endpoints.docker.Host}}'
        #[arg(short, long, value_name = "FORMAT")]
        format: Option<String>,
        /// Context names [default: the current context]
        #[arg(value_name = "CONTEXT")]
        names: Vec<String>,
    },
    /// Install or upgrade orc on a context's server, over SSH
    Install(Install),
    /// List contexts
    #[command(visible_alias = "list")]
    Ls {
        #[command(flatten)]
        format: FormatFlags,
        /// Print only names
        #[arg(short, long)]
        quiet: bool,
    },
    /// Remove contexts
    #[command(visible_alias = "remove")]
    Rm {
        /// Remove a context that is in use, and ignore missing ones
        #[arg(short, long)]
        force: bool,
        /// Context names
        #[arg(required = true, value_name = "CONTEXT")]
        names: Vec<String>,
    },
    /// Print the name of the current context
    Show,
    /// Change the address, kubeconfig, members or description of a context
    Update(Settings),
    /// Select the context for later commands
    Use {
        /// Context name; `default` is the local daemon
        #[arg(value_name = "CONTEXT")]
        name: String,
    },
}

/// Flags shared by `create` and `update`.
#[derive(Debug, Args)]
pub(crate) struct Settings {
    /// Description of the context
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Daemon endpoint: host=ADDRESS[,ca=FILE,cert=FILE,key=FILE], or from=CONTEXT; repeat host= for the
    /// managers of a cluster, to use the first that answers
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',')]
    docker: Vec<String>,
    /// Store a copy of this kubeconfig, and deploy with it instead of through a daemon
    #[arg(long, value_name = "FILE", conflicts_with_all = ["docker", "members"])]
    kubeconfig: Option<PathBuf>,
    /// Make a group of these contexts, in the order in which they are deployed to
    #[arg(
        long,
        value_name = "CONTEXT",
        value_delimiter = ',',
        conflicts_with = "docker"
    )]
    members: Vec<String>,
    /// Context name
    #[arg(value_name = "CONTEXT")]
    name: String,
}

impl Contexts {
    /// Only `install` connects to a daemon.
    pub(crate) async fn run(self, selected: &DaemonEndpoint) -> Outcome {
        let current = selected.context_name();
        match self {
            Self::Install(command) => return command.run(selected).await,
            Self::Show => out::line(&current),
            Self::Create { from, mut settings } => {
                if selected.contexts()?.get(&settings.name).is_ok() {
                    let text = format!("context `{}` already exists", settings.name);
                    return Err(Error::conflict(text).into());
                }
                if from.is_none() && !settings.has_endpoint() && settings.members.is_empty() {
                    // The global flag overrides the current context.
                    settings.kubeconfig = selected.client.kubeconfig().cloned();
                }
                let source = (!settings.has_endpoint() && settings.members.is_empty())
                    .then(|| from.unwrap_or(current));
                settings.save(selected, source.as_deref())?;
            }
            Self::Update(settings) => {
                let is_empty = !settings.has_endpoint()
                    && settings.members.is_empty()
                    && settings.description.is_none();
                if is_empty && selected.client.kubeconfig().is_some() {
                    let text = "nothing to update: to replace the kubeconfig, run `orc context update NAME --kubeconfig FILE`";
                    return Err(Error::invalid(text).into());
                }
                settings.save(selected, Some(settings.name.as_str()))?;
            }
            Self::Use { name } => {
                selected.contexts()?.set_current(&name)?;
                out::line(&name);
                if selected.context_name() != name {
                    out::warning(
                        "a flag or environment variable that selects a daemon overrides this context",
                    );
                }
            }
            Self::Ls { quiet: true, .. } => {
                list(selected, &current, &Format::parse_lenient("{{.Name}}")?)?;
            }
            Self::Ls { format, .. } => list(selected, &current, &format.parse()?)?,
            Self::Inspect { format, mut names } => {
                if names.is_empty() {
                    names.push(current);
                }
                let object = |name: &String| -> Result<Object> {
                    let json = selected.contexts()?.inspect(&load(selected, name)?)?;
                    Ok(Object {
                        go_type: "any",
                        json,
                    })
                };
                return OutputFormat::parse(format.as_deref())?.print(names.iter().map(object));
            }
            Self::Rm { force, names } => {
                let remove = |name: String| {
                    std::future::ready(remove(selected, &name, &current, force).map(|()| name))
                };
                return for_each(&names, remove).await;
            }
        }
        Ok(OK)
    }
}

impl Settings {
    fn has_endpoint(&self) -> bool {
        !self.docker.is_empty() || self.kubeconfig.is_some()
    }

    /// Saves a copy of the context `source`, or a new context, with these settings applied.
    fn save(&self, selected: &DaemonEndpoint, source: Option<&str>) -> Result<()> {
        let mut context = match source {
            Some(source) => load(selected, source)?,
            None => Context::new(&self.name),
        };
        let was_group = !context.members().is_empty();
        let changes_type = if was_group {
            self.has_endpoint()
        } else {
            !self.members.is_empty()
        };
        if source.is_some() && changes_type {
            return Err(Error::invalid(
                "a context cannot change between a group and a daemon: create another one",
            ));
        }
        let store = selected.contexts()?;
        let held = store.kubeconfig(&context).filter(|_| !self.has_endpoint());
        let file = self.kubeconfig.clone().or(held);
        let mut tls = None;
        if !self.members.is_empty() {
            self.check_members(selected)?;
            context.set_members(&self.members);
        } else if !was_group && file.is_none() {
            let endpoint = match source {
                Some(source) if self.docker.is_empty() => selected.context_endpoint(source)?,
                _ => self.endpoint(selected)?,
            };
            context.set_endpoint(&endpoint);
            tls = endpoint.tls;
        }
        context.name.clone_from(&self.name);
        if let Some(text) = self.description.as_deref().filter(|text| !text.is_empty()) {
            context.set_description(text);
        }
        if let Some(file) = file {
            let config = kubeconfig::load(&[file])?;
            let server = kubeconfig::access(&config, None)?.server;
            store.save_kubeconfig(context, &server, &config.to_string())?;
        } else {
            store.save(&context, tls.as_ref())?;
        }
        out::line(&self.name);
        Ok(())
    }

    fn check_members(&self, selected: &DaemonEndpoint) -> Result<()> {
        for (index, name) in self.members.iter().enumerate() {
            if !load(selected, name)?.members().is_empty() {
                return Err(Error::invalid(format!(
                    "member `{name}` is a group itself: list its members instead"
                )));
            }
            if self.members[..index].contains(name) {
                return Err(Error::invalid(format!("member `{name}` is listed twice")));
            }
        }
        Ok(())
    }

    fn endpoint(&self, selected: &DaemonEndpoint) -> Result<Endpoint> {
        let (mut hosts, mut tls) = (Vec::<String>::new(), Tls::default());
        for setting in &self.docker {
            match setting.split_once('=') {
                Some(("from", context)) => return selected.context_endpoint(context),
                Some(("host", address)) => hosts.push(address.into()),
                Some(("ca", file)) => tls.ca = Some(file.into()),
                Some(("cert", file)) => tls.cert = Some(file.into()),
                Some(("key", file)) => tls.key = Some(file.into()),
                Some(("skip-tls-verify", value)) if parse_bool(value).is_some() => {
                    tls.skip_verify = parse_bool(value) == Some(true);
                }
                _ => {
                    return Err(Error::invalid(format!(
                        "invalid `--docker {setting}`: use host=ADDRESS, ca=FILE, cert=FILE, key=FILE or from=CONTEXT"
                    )));
                }
            }
        }
        let mut hosts = hosts.into_iter();
        let (host, other_hosts) = (hosts.next().unwrap_or_default(), Vec::from_iter(hosts));
        for address in [&host].into_iter().chain(&other_hosts) {
            address.parse::<Address>()?;
        }
        Ok(Endpoint {
            host,
            other_hosts,
            tls: Some(tls),
        })
    }
}

/// Loads a stored context, or builds the default one.
fn load(selected: &DaemonEndpoint, name: &str) -> Result<Context> {
    if name != DEFAULT {
        return selected.contexts()?.get(name);
    }
    let mut context = Context::new(DEFAULT);
    context.set_endpoint(&selected.context_endpoint(DEFAULT)?);
    Ok(context)
}

fn list(selected: &DaemonEndpoint, current: &str, format: &Format) -> Result<()> {
    let mut default = load(selected, DEFAULT)?;
    let variable = if selected.client.as_docker {
        "DOCKER_HOST"
    } else {
        "ORC_HOST"
    };
    default.set_description(&format!("Current {variable} based configuration"));
    let mut contexts = selected.contexts()?.list()?;
    contexts.push(default);
    if !contexts.iter().any(|context| context.name == current) {
        contexts.push(Context::new(current));
    }
    contexts.sort_by(|a, b| a.name.cmp(&b.name));
    let row = |context: &Context| {
        let is_current = context.name == current;
        let mark = if is_current && *format == Format::Table {
            " *"
        } else {
            ""
        };
        let address = match &context.members()[..] {
            [] => [vec![context.host().to_owned()], context.other_hosts()]
                .concat()
                .join(","),
            members => format!("group:{}", members.join(",")),
        };
        Row::default()
            .with("Current", is_current)
            .with("Description", context.description())
            .with("DockerEndpoint", address.as_str())
            .with("Error", if address.is_empty() { "not found" } else { "" })
            .with("Name", format!("{}{mark}", context.name))
    };
    format.print(COLUMNS, &Vec::from_iter(contexts.iter().map(row)))
}

fn remove(selected: &DaemonEndpoint, name: &str, current: &str, force: bool) -> Result<()> {
    let store = selected.contexts()?;
    match store.get(name) {
        _ if force || name == DEFAULT => store.remove(name),
        Err(error) if error.kind() == Kind::NotFound => Err(error),
        _ if name == current => Err(Error::conflict(format!(
            "context `{name}` is in use: select another one first, or use --force"
        ))),
        _ => store.remove(name),
    }
}
