//! `inspect`: prints the details of objects as Docker's JSON or through a template.

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use orc_base::{Error, Result};
use orc_commands::exit::{Failure, OK, OrExit, Outcome};
use orc_commands::settings;
use orc_deploy::containers::named;
use orc_docker_api::Client;
use orc_terminal::template::Template;
use orc_terminal::{error, escape, json, out, terminal};

use crate::container::targets;
use crate::image::platform::PlatformFlag;
use crate::session::Session;

pub(crate) use orc_docker_api::client::inspect::ObjectKind as Kind;

/// Docker's exit status for a template that does not parse.
pub(crate) const EXIT_BAD_TEMPLATE: u8 = 64;

/// Each kind with its name and its Go type, in the order in which a name is looked up.
const KINDS: [(Kind, &str, &str); 9] = [
    (Kind::Container, "container", "container.InspectResponse"),
    (Kind::Image, "image", "image.InspectResponse"),
    (Kind::Network, "network", "network.Inspect"),
    (Kind::Volume, "volume", "volume.Volume"),
    (Kind::Service, "service", "swarm.Service"),
    (Kind::Task, "task", "swarm.Task"),
    (Kind::Node, "node", "swarm.Node"),
    (Kind::Secret, "secret", "swarm.Secret"),
    (Kind::Config, "config", "swarm.Config"),
];

fn kind_parser() -> impl TypedValueParser<Value = Kind> {
    PossibleValuesParser::new(KINDS.map(|(_, name, _)| name)).try_map(|name| {
        let found = KINDS.iter().find(|(_, kind_name, _)| *kind_name == name);
        found.map(|(kind, ..)| *kind).ok_or("unknown type")
    })
}

/// Object names and output flags.
#[derive(Debug, Args)]
pub(crate) struct InspectArgs {
    /// Output format: json, or a Go template such as '{{.Id}}'
    #[arg(short, long, value_name = "FORMAT")]
    format: Option<String>,
    /// Show the writable layer size and total size of containers
    #[arg(short, long)]
    size: bool,
    /// Names or IDs
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
}

/// Show details of images
#[derive(Debug, Args)]
pub(crate) struct InspectImages {
    #[command(flatten)]
    platform: PlatformFlag,
    #[command(flatten)]
    args: InspectArgs,
}

impl InspectImages {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let host = session.host().await?;
        self.platform.check(&*host, &self.args.names).await?;
        self.args.run(session, Kind::Image).await
    }
}

/// Show details of networks
#[derive(Debug, Args)]
pub(crate) struct InspectNetworks {
    /// Show the services and tasks of an overlay network
    #[arg(short, long)]
    verbose: bool,
    #[command(flatten)]
    args: InspectArgs,
}

impl InspectNetworks {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        InspectArgs {
            size: self.verbose,
            ..self.args
        }
        .run(session, Kind::Network)
        .await
    }
}

/// Show details of containers, images and other objects
#[derive(Debug, Args)]
pub(crate) struct Inspect {
    /// Inspect only objects of this type
    #[arg(long = "type", value_name = "KIND", value_parser = kind_parser())]
    kind: Option<Kind>,
    #[command(flatten)]
    args: InspectArgs,
}

impl Inspect {
    /// Without `--type`, a name may refer to any kind of object.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        self.args.show(session, self.kind).await
    }
}

impl InspectArgs {
    pub(crate) async fn run(self, session: &Session, kind: Kind) -> Outcome {
        self.show(session, Some(kind)).await
    }

    async fn show(&self, session: &Session, kind: Option<Kind>) -> Outcome {
        let output = OutputFormat::parse(self.format.as_deref())?;
        let client = session.client().await?;
        let mut objects = Vec::new();
        let may_be_container = matches!(kind, None | Some(Kind::Container));
        for name in &self.names {
            let name = &if may_be_container {
                targets::own_name(session, name)?
            } else {
                name.clone()
            };
            if may_be_container
                && let Some((_, replicas)) = targets::find_if_service(session, name).await
            {
                for replica in replicas {
                    let object = async {
                        look_up(&client, replica.id()?, Some(Kind::Container), self.size).await
                    };
                    objects.push(object.await);
                }
                continue;
            }
            let mut object = look_up(&client, name, kind, self.size).await;
            if object.is_err()
                && may_be_container
                && let Some(id) = named::find(session, name).await
            {
                object = look_up(&client, &id, kind, self.size).await;
            }
            objects.push(object);
        }
        output.print(objects)
    }
}

/// An object as compact JSON, with its Go type for templates.
pub(crate) struct Object {
    pub(crate) go_type: &'static str,
    pub(crate) json: String,
}

/// The parsed `--format`.
pub(crate) enum OutputFormat {
    Indented,
    Compact,
    Template(Template),
}

impl OutputFormat {
    pub(crate) fn parse(format: Option<&str>) -> Result<Self, Failure> {
        if format == Some("json") {
            return Ok(Self::Compact);
        }
        Ok(template(format)?.map_or(Self::Indented, Self::Template))
    }

    /// Prints the objects that were found, then the errors.
    pub(crate) fn print(&self, objects: impl IntoIterator<Item = Result<Object>>) -> Outcome {
        let text = |object: Object| -> Result<String> {
            match self {
                Self::Template(template) => {
                    template.render_object(object.go_type, &serde_json::from_str(&object.json)?)
                }
                Self::Indented | Self::Compact => Ok(object.json),
            }
        };
        report(
            objects.into_iter().map(|object| text(object?)),
            |texts| match self {
                Self::Indented => show(&json::indent(&format!("[{}]", texts.join(",")))),
                Self::Compact => show(&format!("[{}]", texts.join(","))),
                Self::Template(_) => show(&texts.join("\n")),
            },
        )
    }
}

/// The template of a `--format` that applies to a whole object; `None` if none is given.
pub(crate) fn template(format: Option<&str>) -> Result<Option<Template>, Failure> {
    let source = match format.unwrap_or_default() {
        "" => return Ok(None),
        "json" => "{{json .}}",
        source => source,
    };
    Template::parse(source).map(Some).or_exit(EXIT_BAD_TEMPLATE)
}

fn report(results: impl IntoIterator<Item = Result<String>>, print: impl Fn(&[String])) -> Outcome {
    let (mut texts, mut errors) = (Vec::new(), Vec::new());
    for result in results {
        match result {
            Ok(text) => texts.push(text),
            Err(error) => errors.push(error),
        }
    }
    print(&texts);
    errors.iter().for_each(error::print);
    if errors.is_empty() {
        Ok(OK)
    } else {
        Err(Failure::silent(1))
    }
}

/// Output flags for cluster objects, which also have a human-readable format.
#[derive(Debug, Default, Clone, Args)]
pub(crate) struct InspectFlags {
    /// Output format: json, or a Go template such as '{{.ID}}'
    #[arg(short, long, value_name = "FORMAT", conflicts_with = "pretty")]
    format: Option<String>,
    /// Print in a human-readable format
    #[arg(long)]
    pretty: bool,
}

impl InspectFlags {
    /// Falls back to the format under `key` in `config.json` if `--format` was not given.
    #[must_use]
    pub(crate) fn or_configured(self, key: &str) -> Self {
        Self {
            format: settings::flag_or_config(self.format.as_deref(), key),
            ..self
        }
    }

    /// Whether to use [`print_pretty`] instead of [`Self::show`].
    pub(crate) fn is_pretty(&self) -> bool {
        self.pretty || self.format.as_deref() == Some("pretty")
    }

    /// Prints the objects as JSON or through the template.
    pub(crate) async fn show(self, session: &Session, kind: Kind, names: &[String]) -> Outcome {
        let args = InspectArgs {
            format: self.format,
            size: false,
            names: names.to_vec(),
        };
        args.run(session, kind).await
    }
}

/// Prints the `--pretty` output of each object, then the errors.
pub(crate) fn print_pretty(outputs: impl IntoIterator<Item = Result<String>>) -> Outcome {
    report(outputs, |outputs| {
        outputs.iter().for_each(|page| show(&format!("{page}\n")));
    })
}

/// Prints text from the daemon with a newline. Control characters are escaped on a terminal.
pub(crate) fn show(text: &str) {
    if terminal::stdout_is_terminal() {
        out::line(&escape::text(text));
    } else {
        out::line(text);
    }
}

/// Inspects `name` as `only_kind`, or else as the first kind that has an object of this name.
async fn look_up(
    client: &Client,
    name: &str,
    only_kind: Option<Kind>,
    size: bool,
) -> Result<Object> {
    use orc_base::Kind::{Invalid, NotFound, Unavailable, Unsupported};
    let kinds = KINDS.into_iter();
    for (kind, _, go_type) in
        kinds.filter(|(kind, ..)| only_kind.is_none_or(|only_kind| only_kind == *kind))
    {
        let error = match client.inspect_json(kind, name, size).await {
            Ok(json) => return Ok(Object { go_type, json }),
            Err(error) => error,
        };
        match (only_kind, error.kind()) {
            (None, NotFound) => {}
            // The name may be valid for another kind.
            (None, Invalid) if kind != Kind::Container => {}
            // Only a Swarm manager has the remaining kinds.
            (None, Unavailable | Unsupported) if kind == Kind::Service => break,
            _ => return Err(error),
        }
    }
    Err(Error::not_found(format!("No such object: {name}")))
}
