//! The `orc backup` commands.

use clap::{Args, Subcommand};
use orc_base::units::{format_bytes, human_duration};
use orc_base::{Error, Result};
use orc_commands::exit::{OK, Outcome, or_interrupted};
use orc_deploy::backup::series;
use orc_deploy::backup::session::follow;
use orc_deploy::connection::Connection as _;
use orc_host::backup::{Keep, Policy, Removal, Retention, Scope};
use orc_host::ingress::settings::PositiveDuration;
use orc_terminal::format::{Column, Row};
use orc_terminal::out;
use orc_terminal::views::describe::ago;

use crate::backup::restore::{PARTIAL, Restore};
use crate::backup::selection::{Effect, Selection, SelectionFlags};
use crate::backup::verify::Verify;
use crate::format_flags::FormatFlags;
use crate::session::Session;

/// Back up and restore projects, namespaces and the cluster
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc backup create                                        use the Compose file's x-orc-backup\n  \
    orc backup create -r /mnt/backups --password-file key    use another repository\n  \
    orc backup restore -r /mnt/backups --password-file key   bring the project back on an empty host")]
pub(crate) struct Backup {
    #[command(flatten)]
    selection: SelectionFlags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Make a backup now, and create the repository if needed; exits with 3 if it is partial
    Create(PolicyFlags),
    /// List the backups in a repository
    #[command(visible_alias = "list")]
    Ls(List),
    /// Verify a repository, reading all its data
    Check {
        /// Verify only the structure, and do not read the files' contents
        #[arg(long)]
        quick: bool,
        /// Accepted as in restic; this is the default
        #[arg(long, hide = true, conflicts_with = "quick")]
        read_data: bool,
    },
    Restore(Restore),
    Verify(Verify),
    /// Remove backups, and free their space
    #[command(visible_alias = "remove")]
    Rm {
        /// Backup IDs or prefixes of them
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
    /// Remove the expired backups of this series, and free unused space
    Prune {
        /// Keep only these, such as last=2, and no other manual or recent ones [default: the configured rules]
        #[arg(long, value_name = "RULES")]
        keep: Option<Keep>,
    },
    /// Let a restored copy continue its original's backups, and make one now
    TakeOver,
    /// Schedule backups of a namespace or of the cluster's state
    Schedule {
        /// Cron expression, such as "0 3 * * *", "@every 1h" or "CRON_TZ=Europe/Berlin 0 3 * * *"
        schedule: String,
        #[command(flatten)]
        policy: PolicyFlags,
    },
    /// End the backups of a project, namespace or cluster; those that exist are kept
    Unschedule,
    /// Show all schedules and the result of their last backup
    Status(FormatFlags),
}

#[derive(Debug, Args)]
struct PolicyFlags {
    /// Remove older backups except these, such as hourly=24,daily=30; also last, weekly, monthly and yearly
    #[arg(long, value_name = "RULES")]
    keep: Option<Keep>,
    /// Maximum time to freeze containers for the snapshot [default: 30s]
    #[arg(long, value_name = "DURATION")]
    freeze_timeout: Option<PositiveDuration>,
}

impl PolicyFlags {
    fn apply(&self, policy: Policy) -> Policy {
        Policy {
            keep: self.keep.unwrap_or(policy.keep),
            keeps_exactly: self.keep.is_some(),
            freeze_timeout: self
                .freeze_timeout
                .map_or(policy.freeze_timeout, |time| time.0),
            ..policy
        }
    }
}

#[derive(Debug, Args)]
struct List {
    /// Include the backups of other projects and namespaces
    #[arg(short, long)]
    all: bool,
    /// Print only IDs
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    format: FormatFlags,
}

const LIST_COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("SUBJECT", "Subject"),
    ("CREATED", "CreatedAt"),
    ("HOST", "Host"),
    ("SIZE", "Size"),
    ("ADDED", "Added"),
    ("SERIES", "Series"),
    ("STATUS", "Status"),
];
const STATUS_COLUMNS: &[Column] = &[
    ("SUBJECT", "Subject"),
    ("REPOSITORY", "Repository"),
    ("SCHEDULE", "Schedule"),
    ("LAST BACKUP", "LastBackup"),
    ("NEXT", "Next"),
    ("VERIFIED", "Verified"),
    ("STATUS", "Status"),
];

impl Backup {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        // These handle an interruption themselves.
        if matches!(self.command, Command::Restore(_) | Command::Verify(_)) {
            return self.dispatch(session).await;
        }
        or_interrupted(self.dispatch(session)).await
    }

    async fn dispatch(self, session: &Session) -> Outcome {
        let (selection, backups) = (
            Selection::resolve(self.selection, session),
            session.backups().await?,
        );
        match self.command {
            Command::Create(flags) => {
                let selection = selection.await?;
                let policy = flags.apply(selection.policy(session).await?);
                if flags.keep.is_some() {
                    selection
                        .confirm(session, &policy.scope.subject(), Effect::DeletesBackups)
                        .await?;
                }
                return create(session, policy).await;
            }
            Command::Verify(verify) => verify.run(session, &selection.await?).await?,
            Command::TakeOver => {
                let policy = selection.await?.policy(session).await?;
                let all = backups.list(policy.repository.clone()).await?;
                series::update(session, &policy.scope.subject(), |own| own.take_over(&all)).await?;
                return create(session, policy).await;
            }
            Command::Rm { ids } => {
                let selection = selection.await?;
                let mut all = backups.list(selection.repository()?).await?;
                all.retain(|backup| selection.includes(backup));
                let full = series::removable(session, &all, &ids).await?;
                let removed = all.iter().filter(|backup| full.contains(&backup.id));
                for backup in removed.clone() {
                    selection.confirm_foreign(session, backup).await?;
                }
                for subject in
                    std::collections::BTreeSet::from_iter(removed.map(|backup| &backup.subject))
                {
                    selection
                        .confirm(session, subject, Effect::DeletesBackups)
                        .await?;
                }
                follow(
                    backups
                        .prune(selection.repository()?, Removal::Backups(full))
                        .await?,
                )
                .await?;
                ids.iter().for_each(|id| out::line(id));
            }
            Command::Prune { keep } => {
                let selection = selection.await?;
                if keep.is_some() {
                    selection
                        .confirm(
                            session,
                            &selection.required_subject()?,
                            Effect::DeletesBackups,
                        )
                        .await?;
                }
                let removal = match (keep, selection.subject()) {
                    (Some(keep), _) => Removal::Expired {
                        subject: selection.required_subject()?,
                        retention: Retention {
                            keep,
                            is_exact: true,
                            is_scheduled: false,
                        },
                    },
                    (None, Some(subject)) => Removal::Expired {
                        subject,
                        retention: selection.policy(session).await?.retention(),
                    },
                    (None, None) => Removal::Backups(Vec::new()),
                };
                follow(backups.prune(selection.repository()?, removal).await?).await?;
            }
            Command::Ls(list) => list.run(session, &selection.await?).await?,
            Command::Check { quick, .. } => {
                follow(
                    backups
                        .check(selection.await?.repository()?, !quick)
                        .await?,
                )
                .await?;
                out::line("No errors were found");
            }
            Command::Restore(restore) => return restore.run(session, &selection.await?).await,
            Command::Schedule { schedule, policy } => {
                let selection = selection.await?;
                let subject = selection.scope.as_ref().map(Scope::subject).ok_or_else(|| {
                    Error::invalid("select --namespace or --cluster-state: a project's schedule is in its x-orc-backup")
                })?;
                backups
                    .set_policy(Policy {
                        schedule: Some(schedule),
                        ..policy.apply(selection.policy(session).await?)
                    })
                    .await?;
                out::line(&subject);
            }
            Command::Unschedule => {
                let subject = selection.await?.required_subject()?;
                if backups
                    .policies()
                    .await?
                    .iter()
                    .all(|status| status.subject != subject)
                {
                    return Err(Error::not_found(format!("{subject} has no schedule")).into());
                }
                backups.remove_policy(&subject).await?;
                out::line(&subject);
            }
            Command::Status(format) => status(session, &format).await?,
        }
        Ok(OK)
    }
}

async fn create(session: &Session, policy: Policy) -> Outcome {
    let (id, is_partial) =
        orc_deploy::backup::session::create(&*session.backups().await?, policy).await?;
    out::line(&format!("{id:.8}"));
    Ok(if is_partial { PARTIAL } else { OK })
}

impl List {
    async fn run(self, session: &Session, selection: &Selection) -> Result<()> {
        let format = self.format.parse()?;
        let mut backups = session
            .backups()
            .await?
            .list(selection.repository()?)
            .await?;
        backups.retain(|backup| self.all || selection.includes(backup));
        if self.quiet {
            backups
                .iter()
                .for_each(|backup| out::line(backup.short_id()));
            return Ok(());
        }
        let rows = backups.into_iter().map(|backup| {
            Row::default()
                .with("Added", format_bytes(backup.added_bytes))
                .with("CreatedAt", orc_kube::format_time(backup.time))
                .with("ID", backup.short_id())
                .with("Series", backup.series_id().unwrap_or_default())
                .with("Status", if backup.is_partial { "partial" } else { "ok" })
                .with("Manual", backup.is_manual.to_string())
                .with("Host", backup.host)
                .with("Size", format_bytes(backup.bytes))
                .with("Subject", backup.subject)
        });
        format.print(LIST_COLUMNS, &Vec::from_iter(rows))
    }
}

async fn status(session: &Session, format: &FormatFlags) -> Result<()> {
    let (format, now) = (format.parse()?, session.now());
    let rows = session
        .backups()
        .await?
        .policies()
        .await?
        .into_iter()
        .map(|policy| {
            let status = match policy.error {
                _ if policy.is_idle => {
                    "idle: the project has no services and no volumes".to_owned()
                }
                _ if policy.paused.is_some() => {
                    format!("paused: {}", policy.paused.unwrap_or_default())
                }
                Some(error) => format!("failed: {error}"),
                None if policy.is_overdue => "overdue".to_owned(),
                None if !policy.missing.is_empty() => {
                    format!("partial: {}", policy.missing.join("; "))
                }
                None if policy.last_success.is_none() => "pending".to_owned(),
                None => policy
                    .verify_error
                    .map_or("ok".to_owned(), |error| format!("not restorable: {error}")),
            };
            Row::default()
                .with(
                    "LastBackup",
                    policy
                        .last_success
                        .map_or("never".to_owned(), |time| ago(time, now)),
                )
                .with(
                    "Next",
                    policy
                        .next
                        .map(|time| {
                            format!("in {}", human_duration(time.since(now)).to_lowercase())
                        })
                        .unwrap_or_default(),
                )
                .with("Repository", policy.repository)
                .with("Schedule", policy.schedule.unwrap_or_default())
                .with("Status", status)
                .with("Subject", policy.subject)
                .with(
                    "Verified",
                    policy
                        .last_verified
                        .map_or("never".to_owned(), |time| ago(time, now)),
                )
        });
    format.print(STATUS_COLUMNS, &Vec::from_iter(rows))
}
