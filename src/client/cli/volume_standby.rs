//! `volume standby` and `volume failover`.

use clap::Args;
use orc_base::{Error, Kind, Name};
use orc_commands::exit::{OK, Outcome};
use orc_deploy::protection::loss;
use orc_host::ingress::settings::PositiveDuration;
use orc_host::swarm::standby::{StandbyRequest, StandbySettings};
use orc_terminal::{out, prompt, terminal};

use crate::protection::ProtectionFlags;
use crate::session::Session;
use crate::volume_data::Move;

/// Keep asynchronous copies of a volume on other cluster nodes
#[derive(Debug, Args)]
#[command(
    after_help = "In a Compose file, use x-orc-standby instead. `orc volume ls --cluster` shows the age of each copy."
)]
pub(crate) struct Standby {
    /// Number of copies; 0 removes them
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    copies: u8,
    /// Time between updates
    #[arg(long, value_name = "DURATION", default_value = "1m")]
    interval: PositiveDuration,
    /// Fail over automatically once the volume's node has been down this long
    #[arg(long, value_name = "DURATION")]
    failover_after: Option<PositiveDuration>,
    /// Do not fail over automatically to a copy that was older than this when the node was lost [default: three intervals and 5m]
    #[arg(long, value_name = "DURATION")]
    failover_max_age: Option<PositiveDuration>,
    /// Maximum time to freeze containers for a snapshot
    #[arg(long, value_name = "DURATION", default_value = "30s")]
    freeze_timeout: PositiveDuration,
    #[command(flatten)]
    protection: ProtectionFlags,
    /// Volume name
    #[arg(value_name = "VOLUME")]
    name: Name,
}

impl Standby {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let Self {
            copies,
            interval,
            failover_after,
            failover_max_age,
            freeze_timeout,
            protection,
            name,
        } = self;
        let dropped = (copies == 0).then(|| name.to_string());
        protection
            .confirm_volumes(session, "deletes the standby copies of", dropped)
            .await?;
        let settings = StandbySettings {
            copies,
            interval: interval.0,
            failover_after: failover_after.map(|time| time.0),
            failover_max_age: failover_max_age.map(|time| time.0),
            freeze_timeout: freeze_timeout.0,
        };
        let request = StandbyRequest {
            project: String::new(),
            volumes: [(name.to_string(), settings)].into(),
        };
        session
            .membership()
            .await?
            .volumes()
            .await?
            .set_standbys(&request)
            .await?;
        out::line(name.as_str());
        Ok(OK)
    }
}

/// Switch a volume and its services to a standby copy
#[derive(Debug, Args)]
#[command(
    after_help = "If the volume's node is down, the writes since the last copy are lost; a terminal asks first. If the node returns, its data is kept as VOLUME.diverged-TIME. If the node is up, nothing is lost."
)]
pub(crate) struct Failover {
    /// Use the copy on this node [default: the newest copy]
    #[arg(long, value_name = "NODE")]
    to: Option<String>,
    /// Do not prompt for confirmation, except in a protected environment
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    protection: ProtectionFlags,
    /// Only show how much would be lost
    #[arg(long)]
    dry_run: bool,
    /// Volume name
    #[arg(value_name = "VOLUME")]
    name: Name,
}

impl Failover {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let (cluster, name) = (
            session.membership().await?.volumes().await?,
            self.name.as_str(),
        );
        let planned = cluster.fail_over(name, self.to.as_deref(), false).await;
        if planned
            .as_ref()
            .is_err_and(|error| error.kind() == Kind::Unavailable)
        {
            out::note("If a manager is lost, run `orc up --failover` in the project's directory.");
        }
        let mut plan = planned?;
        let summary = loss::of_failover(&plan, session.now());
        if self.dry_run {
            out::line(&summary);
            return Ok(OK);
        }
        let force = self.force || self.protection.yes;
        if plan.at_most_one.is_some() && !force && !terminal::stdin_is_terminal() {
            return Err(Error::conflict(format!("{summary} Then use `--force`.")).into());
        }
        if force || plan.loses_after.is_none() || !terminal::stdin_is_terminal() {
            out::note(&summary);
        } else if !prompt::confirm_async(summary).await? {
            return Err(Error::invalid("the failover was cancelled").into());
        }
        if plan.loses_after.is_some() {
            self.protection
                .confirm_volumes(session, "loses the latest writes to", plan.volumes)
                .await?;
            plan = cluster.fail_over(name, Some(&plan.to), true).await?;
        }
        // The node may have returned meanwhile.
        if plan.loses_after.is_none() {
            return Move {
                name: self.name,
                node: plan.to,
            }
            .run(session)
            .await;
        }
        out::line(name);
        Ok(OK)
    }
}
