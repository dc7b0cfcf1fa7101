//! The `prune` commands, which remove unused objects of one kind or of all kinds.
//!
//! The daemon decides what to remove (`orc_host::storage::prune`). This module has the flags, the confirmation prompt
//! and the Docker-compatible output.

use clap::Args;
use orc_base::{Error, Kind, Result, units};
use orc_commands::exit::{OK, Outcome};
use orc_commands::{prune, settings};
use orc_host::storage::CachePrune;
use orc_host::storage::prune::{unused_containers, unused_volumes};
use orc_host::storage::unused::{PruneFilter, PruneKind, PruneRequest};
use orc_notation::flags::filter;
use orc_terminal::{out, prompt};

use crate::protection::ProtectionFlags;
use crate::session::Session;

/// Flags shared by the `prune` commands.
#[derive(Debug, Args)]
pub(crate) struct PruneFlags {
    /// Do not prompt for confirmation
    #[arg(short, long)]
    force: bool,
    /// Filter by until=24h, label=KEY[=VALUE] or label!=KEY[=VALUE]
    #[arg(long, value_name = "FILTER", value_parser = crate::filter_flag::parse)]
    filter: Vec<String>,
}

impl PruneFlags {
    fn request(&self, kind: PruneKind, session: &Session) -> Result<PruneRequest> {
        let filters = settings::prune_filters(&self.filter);
        let values = |key: &str| {
            filters
                .iter()
                .filter(|text| text.split('=').next() == Some(key))
                .count()
        };
        let (all, dangling) = match kind {
            PruneKind::Volumes { named } => (!named, false),
            PruneKind::Images { named } => (
                false,
                !named || filters.iter().any(|text| text == "dangling=false"),
            ),
            PruneKind::Containers | PruneKind::Networks => (false, false),
        };
        // To ignore a filter would remove more than was asked for.
        for (key, is_allowed) in [("until", true), ("all", all), ("dangling", dangling)] {
            match values(key) {
                0 => {}
                1 if is_allowed => {}
                1 => {
                    return Err(Error::invalid(format!(
                        "invalid filter '{key}': it does not apply to this command, or conflicts with `--all`"
                    )));
                }
                _ => {
                    return Err(Error::invalid(format!(
                        "more than one {key} filter specified"
                    )));
                }
            }
        }
        filter::prune(&filters, kind, session.now())
    }

    /// Prunes after confirmation, which `--force` skips. `objects` describes them in the prompt.
    async fn prune(&self, session: &Session, request: &PruneRequest, objects: &str) -> Outcome {
        if self.force || prompt::confirm(&format!("This will remove all {objects}."))? {
            remove(session, request).await?;
        }
        Ok(OK)
    }
}

async fn remove(session: &Session, request: &PruneRequest) -> Result<()> {
    let bytes = prune::objects(&*session.host().await?, request).await?;
    if request.kind != PruneKind::Networks {
        print_reclaimed(bytes);
    }
    Ok(())
}

/// Asks if a prune would remove volumes of a protected environment, once the containers `removed` are gone.
async fn confirm_volumes(
    session: &Session,
    protection: ProtectionFlags,
    named: bool,
    filter: &PruneFilter,
    removed: &[String],
) -> Result<()> {
    if !protection.may_ask(session) {
        return Ok(());
    }
    let volumes = unused_volumes(&*session.host().await?, named, filter, removed).await?;
    let names = volumes.into_iter().map(|volume| volume.name);
    protection.confirm_volumes(session, "deletes", names).await
}

/// Remove all stopped containers
#[derive(Debug, Args)]
pub(crate) struct ContainerPrune {
    #[command(flatten)]
    flags: PruneFlags,
}

impl ContainerPrune {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let request = self.flags.request(PruneKind::Containers, session)?;
        self.flags
            .prune(session, &request, "stopped containers")
            .await
    }
}

/// Remove all unused networks
#[derive(Debug, Args)]
pub(crate) struct NetworkPrune {
    #[command(flatten)]
    flags: PruneFlags,
}

impl NetworkPrune {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let request = self.flags.request(PruneKind::Networks, session)?;
        let objects = "networks not used by at least one container";
        self.flags.prune(session, &request, objects).await
    }
}

/// Remove unused volumes
#[derive(Debug, Args)]
pub(crate) struct VolumePrune {
    /// Also remove unused named volumes
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    flags: PruneFlags,
    #[command(flatten)]
    protection: ProtectionFlags,
}

impl VolumePrune {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let kind = PruneKind::Volumes { named: self.all };
        let request = self.flags.request(kind, session)?;
        let qualifier = if self.all { "" } else { "anonymous " };
        let warning =
            format!("This will remove all {qualifier}volumes not used by at least one container.");
        if self.flags.force || self.protection.yes || prompt::confirm(&warning)? {
            confirm_volumes(session, self.protection, self.all, &request.filter, &[]).await?;
            remove(session, &request).await?;
        }
        Ok(OK)
    }
}

/// Remove dangling images
#[derive(Debug, Args)]
pub(crate) struct ImagePrune {
    /// Remove all unused images, not just dangling ones
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    flags: PruneFlags,
}

impl ImagePrune {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let kind = PruneKind::Images { named: self.all };
        let request = self.flags.request(kind, session)?;
        let objects = match request.kind {
            PruneKind::Images { named: true } => "images not used by at least one container",
            _ => "dangling images",
        };
        self.flags.prune(session, &request, objects).await
    }
}

/// Remove build cache
#[derive(Debug, Args)]
pub(crate) struct BuilderPrune {
    /// Also remove cache that is shared with images
    #[arg(short, long)]
    all: bool,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    force: bool,
    /// Filter by until=24h, type=regular, id=…, description=…, inuse=… or shared=…
    #[arg(long, value_name = "FILTER", value_parser = crate::filter_flag::parse)]
    filter: Vec<String>,
    /// Amount of the most recently used cache to keep
    #[arg(long, alias = "reserved-space", value_name = "BYTES", value_parser = units::parse_bytes)]
    keep_storage: Option<u64>,
    /// Alias for --keep-storage
    #[arg(long, value_name = "BYTES", value_parser = units::parse_bytes, hide = true)]
    max_used_space: Option<u64>,
}

impl BuilderPrune {
    /// Prompts for confirmation unless `--force` is set.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let warning = match self.all {
            true => "This will remove all build cache.",
            false => "This will remove all build cache that is not shared with an image.",
        };
        let pairs = self
            .filter
            .iter()
            .map(|text| filter::split_filter(text, "until=24h"));
        let filters = pairs.map(|pair| pair.map(|(key, value)| (key.into(), value.into())));
        let prune = CachePrune {
            all: self.all,
            keep_bytes: self.keep_storage.max(self.max_used_space),
            filters: filters.collect::<Result<_>>()?,
        };
        if self.force || prompt::confirm(warning)? {
            print_reclaimed(prune::build_cache(&*session.host().await?, &prune).await?);
        }
        Ok(OK)
    }
}

/// Remove stopped containers, unused networks, dangling images and build cache
#[derive(Debug, Args)]
pub(crate) struct SystemPrune {
    /// Remove all unused images, not just dangling ones
    #[arg(short, long)]
    all: bool,
    /// Also remove unused anonymous volumes
    #[arg(long)]
    volumes: bool,
    #[command(flatten)]
    flags: PruneFlags,
    #[command(flatten)]
    protection: ProtectionFlags,
}

impl SystemPrune {
    /// Prompts for confirmation unless `--force` is set.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let filter = self.flags.request(PruneKind::Containers, session)?.filter;
        if self.volumes && filter.until.is_some() {
            return Err(
                Error::invalid("the \"until\" filter is not supported with \"--volumes\"").into(),
            );
        }
        if self.flags.force || self.protection.yes || prompt::confirm(&self.warning())? {
            let (host, now) = (session.host().await?, session.now());
            let checked = async {
                if !self.volumes || !self.protection.may_ask(session) {
                    return Ok(());
                }
                let removed = unused_containers(&*host, &filter).await?;
                confirm_volumes(session, self.protection, false, &filter, &removed).await
            };
            let checked = match checked.await {
                Err(error) if error.kind() != Kind::Unavailable => return Err(error.into()),
                // A manager that has halted on a full disk must still free the rest.
                checked => checked,
            };
            let volumes = self.volumes && checked.is_ok();
            let bytes = prune::system(&*host, &filter, self.all, volumes, now).await?;
            checked?;
            print_reclaimed(bytes);
        }
        Ok(OK)
    }

    fn warning(&self) -> String {
        let mut lines = vec![
            "all stopped containers",
            "all networks not used by at least one container",
        ];
        if self.volumes {
            lines.push("all anonymous volumes not used by at least one container");
        }
        lines.push(match self.all {
            true => "all images without at least one container associated to them",
            false => "all dangling images",
        });
        lines.push(match self.all {
            true => "all build cache",
            false => "unused build cache",
        });
        let mut text = format!("This will remove:\n  - {}\n", lines.join("\n  - "));
        let filters = settings::prune_filters(&self.flags.filter);
        if !filters.is_empty() {
            let filters = filters.join("\n  - ");
            text += &format!("\n  Items to be pruned will be filtered with:\n  - {filters}\n");
        }
        text
    }
}

fn print_reclaimed(bytes: u64) {
    out::line(&format!(
        "Total reclaimed space: {}",
        units::format_bytes_finely(bytes)
    ));
}
