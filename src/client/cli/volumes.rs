//! The `orc volume` commands.

use clap::{Args, Subcommand};
use orc_base::{Error, Kind, Time};
use orc_commands::exit::{OK, Outcome};
use orc_compose::state::labels::PROJECT;
use orc_deploy::protection::loss;
use orc_host::storage::in_use::InUse;
use orc_host::swarm::volumes::{ClusterVolume, VolumeState};
use orc_host::volume::VolumeSpec;
use orc_host::volume::snapshot::{Snapshots as _, StandbyAction};
use orc_notation::flags::{env, filter};
use orc_terminal::format::{Column, Row};
use orc_terminal::out;
use orc_terminal::views::describe;

use crate::batch::for_each;
use crate::format_flags::{FormatFlags, Listing};
use crate::protection::ProtectionFlags;
use crate::session::Session;
use crate::system::prune;
use crate::{inspect, volume_data, volume_standby};

/// Manage volumes
#[derive(Debug, Subcommand)]
pub(crate) enum Volumes {
    /// List volumes
    #[command(visible_alias = "list")]
    Ls(List),
    /// Create a volume
    Create(Create),
    /// Remove volumes
    #[command(visible_alias = "remove")]
    Rm(Remove),
    /// Show details of volumes
    Inspect(inspect::InspectArgs),
    /// Remove unused anonymous volumes
    Prune(prune::VolumePrune),
    /// Write a volume's contents to a tar archive
    Export(volume_data::Export),
    /// Restore a volume from a tar archive, creating it if needed
    Import(volume_data::Import),
    /// Move a volume and its services to another cluster node
    Move(volume_data::Move),
    Standby(volume_standby::Standby),
    Failover(volume_standby::Failover),
}

impl Volumes {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        match self {
            Self::Ls(command) => command.run(session).await,
            Self::Create(command) => command.run(session).await,
            Self::Rm(command) => command.run(session).await,
            Self::Inspect(command) => command.run(session, inspect::Kind::Volume).await,
            Self::Prune(command) => command.run(session).await,
            Self::Export(command) => command.run(session).await,
            Self::Import(command) => command.run(session).await,
            Self::Move(command) => command.run(session).await,
            Self::Standby(command) => command.run(session).await,
            Self::Failover(command) => command.run(session).await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Filter by name=…, driver=…, label=… or dangling=true
    #[arg(short, long, value_name = "FILTER", value_parser = crate::filter_flag::parse)]
    filter: Vec<String>,
    #[command(flatten)]
    format: FormatFlags,
    /// Print only volume names
    #[arg(short, long)]
    quiet: bool,
    /// List the volumes of all cluster nodes, with the node and state of each
    #[arg(long)]
    cluster: bool,
    /// List the standby copies on this node; needs no manager
    #[arg(long, conflicts_with_all = ["cluster", "filter"])]
    standby: bool,
}

const CLUSTER_COLUMNS: &[Column] = &[
    ("VOLUME NAME", "Name"),
    ("NODE", "Node"),
    ("STATE", "State"),
    ("NODE STATUS", "NodeStatus"),
    ("SERVICES", "Services"),
    ("CLAIM", "Claim"),
    ("AGE", "Age"),
];

impl List {
    async fn list_standby_copies(self, session: &Session) -> Outcome {
        let format = self.format.parse()?;
        let copies = session.client().await?.standby_generations().await?;
        if self.quiet {
            copies.keys().for_each(|name| out::line(name));
            return Ok(OK);
        }
        let rows = copies.into_iter().filter_map(|(name, generations)| {
            let age = loss::age(Time::from_nanos(*generations.last()?), session.now());
            Some(Row::default().with("Age", age).with("Name", name))
        });
        format.print(
            &[("VOLUME NAME", "Name"), ("AGE", "Age")],
            &Vec::from_iter(rows),
        )?;
        Ok(OK)
    }

    async fn list_cluster_volumes(self, session: &Session) -> Outcome {
        let (filters, format) = (
            filter::list_filter(&self.filter, &["name"])?,
            self.format.parse()?,
        );
        let names = filters.names()?;
        let cluster = session.membership().await?.volumes().await?;
        let mut copies = Vec::from_iter(
            cluster
                .cluster_volumes()
                .await?
                .into_iter()
                .map(|copy| (copy, None)),
        );
        let standbys = match cluster.standbys().await {
            // A user with a kubeconfig.
            Err(error) if error.kind() == Kind::Denied => Vec::new(),
            standbys => standbys?,
        };
        for standby in standbys
            .iter()
            .filter(|standby| names.matches(&standby.volume))
        {
            if let Some(error) = standby.error.as_ref().filter(|_| !self.quiet) {
                out::warning(&format!("standby of volume {}: {error}", standby.volume));
            }
            copies.extend(standby.copies.iter().map(|copy| {
                let row = ClusterVolume {
                    name: standby.volume.clone(),
                    node: copy.node.clone(),
                    state: VolumeState::Available,
                    node_status: copy.node_status.clone(),
                    project: standby.project.clone(),
                    services: Vec::new(),
                    claim: String::new(),
                    journal: None,
                };
                (row, Some(copy))
            }));
        }
        copies.sort_by(|(a, _), (b, _)| a.name.cmp(&b.name));
        copies.retain(|(copy, _)| {
            let project =
                (!copy.project.is_empty()).then(|| (PROJECT.to_owned(), copy.project.clone()));
            filters.labels_match(&project.into_iter().collect()) && names.matches(&copy.name)
        });
        if self.quiet {
            copies.dedup_by(|(a, _), (b, _)| a.name == b.name);
            copies.iter().for_each(|(copy, _)| out::line(&copy.name));
            return Ok(OK);
        }
        let has_ages = copies.iter().any(|(_, standby)| standby.is_some());
        let rows = copies.into_iter().map(|(copy, standby)| {
            Row::default()
                .with(
                    "Age",
                    standby
                        .map(|copy| loss::age(copy.time, session.now()))
                        .unwrap_or_default(),
                )
                .with("Claim", copy.claim)
                .with("Name", copy.name)
                .with("Node", copy.node)
                .with("NodeStatus", copy.node_status)
                .with("Project", copy.project)
                .with(
                    "SentBytes",
                    standby
                        .map(|copy| copy.sent_bytes.to_string())
                        .unwrap_or_default(),
                )
                .with("Services", copy.services.join(","))
                .with("State", standby.map_or(copy.state.as_str(), |_| "standby"))
        });
        format.print(
            &CLUSTER_COLUMNS[..CLUSTER_COLUMNS.len() - usize::from(!has_ages)],
            &Vec::from_iter(rows),
        )?;
        Ok(OK)
    }

    async fn run(self, session: &Session) -> Outcome {
        if self.standby {
            return self.list_standby_copies(session).await;
        }
        if self.cluster {
            return self.list_cluster_volumes(session).await;
        }
        let filters = filter::list_filter(&self.filter, &["name", "driver", "dangling"])?;
        let names = filters.names()?;
        let format = self.format.parse_for(Listing::Volumes)?;
        let host = session.host().await?;
        let volumes = host.list_volumes().await?;
        let used = match filters.dangling {
            None => InUse::default(),
            Some(_) => orc_host::storage::prune::in_use(&*host)
                .await?
                .require_known("volumes")?,
        };
        let shown = volumes.iter().filter(|volume| {
            filters.labels_match(&volume.labels)
                && names.matches(&volume.name)
                && filters.field_matches("driver", |driver| volume.driver == driver)
                && filters
                    .dangling
                    .is_none_or(|dangling| dangling != used.has_volume(volume))
        });
        if self.quiet {
            shown.for_each(|volume| out::line(&volume.name));
            return Ok(OK);
        }
        let rows: Vec<_> = shown.map(describe::volume).collect();
        format.print(describe::VOLUME_COLUMNS, &rows)?;
        Ok(OK)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Volume driver: local, or the name of a plugin
    #[arg(short, long, default_value = "local")]
    driver: String,
    /// Set a label
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Set a driver option
    #[arg(short, long, value_name = "KEY=VALUE")]
    opt: Vec<String>,
    /// Volume name (legacy Docker flag)
    #[arg(long = "name", hide = true, value_name = "NAME")]
    flag_name: Option<String>,
    /// Volume name [default: a random name]
    name: Option<String>,
}

impl Create {
    async fn run(self, session: &Session) -> Outcome {
        let name = match (self.name, self.flag_name) {
            (Some(_), Some(_)) => {
                return Err(Error::invalid(
                    "specify the volume name either as an argument or with `--name`, not both",
                )
                .into());
            }
            (name, flag) => name.or(flag).unwrap_or_default(),
        };
        let spec = VolumeSpec {
            name,
            driver: self.driver,
            options: env::parse_pairs("option", &self.opt)?,
            labels: env::parse_pairs("label", &self.label)?,
        };
        out::line(&session.host().await?.create_volume(&spec).await?.name);
        Ok(OK)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// Ignore missing volumes; with --cluster, also stop using copies on nodes that are down
    #[arg(short, long)]
    force: bool,
    /// Remove the volumes from all cluster nodes
    #[arg(long)]
    cluster: bool,
    /// Remove this node's standby copies of the volumes instead
    #[arg(long, conflicts_with = "cluster")]
    standby: bool,
    #[command(flatten)]
    protection: ProtectionFlags,
    /// Volume names
    #[arg(required = true, value_name = "VOLUME")]
    names: Vec<String>,
}

impl Remove {
    async fn run(self, session: &Session) -> Outcome {
        let verb = if self.standby {
            "deletes this node's standby copy of"
        } else {
            "deletes"
        };
        self.protection
            .confirm_volumes(session, verb, self.names.clone())
            .await?;
        let (host, force) = (&session.host().await?, self.force);
        let cluster = if self.cluster {
            Some(session.membership().await?.volumes().await?)
        } else {
            None
        };
        let (cluster, standby) = (cluster.as_ref(), self.standby);
        for_each(&self.names, |name| async move {
            let removed = match cluster {
                Some(cluster) => {
                    let warnings = cluster.remove_cluster_volume(&name, force).await;
                    warnings.map(|messages| out::warnings(&messages))
                }
                None if standby => {
                    let all = StandbyAction::Prune { before: i64::MAX };
                    session.client().await?.update_standby(&name, &all).await
                }
                None => host.remove_volume(&name, force).await,
            };
            match removed {
                Err(error) if force && error.kind() == Kind::NotFound => Ok(name),
                other => other.map(|()| name),
            }
        })
        .await
    }
}
