//! `compose plan`: prints each operation that `up` would perform and its cause, without changing anything.
//!
//! For scripts, the exit code shows whether changes are pending, and `--format json` prints a single object.

use std::collections::BTreeSet;

use clap::{Args, ValueEnum};
use orc_commands::exit::{OK, Outcome};
use orc_compose::job::reply::Reply;
use orc_compose::job::request::{Change, Query};
use orc_compose::model::Project;
use orc_compose::plan::{self, Up};
use orc_deploy::old_code;
use orc_terminal::{escape, out};
use serde_json::json;

use crate::compose::up::ConvergeFlags;
use crate::project::ProjectFlags;
use crate::session::Session;

const EXIT_CHANGES_PENDING: u8 = 2;

/// Output formats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Format {
    /// One line per service, or per step with --steps
    #[default]
    Text,
    /// A single JSON object
    Json,
}

/// Show what `up` would do, and why; exits with 2 if changes are pending
#[derive(Debug, Clone, Default, Args)]
#[command(after_help = "Examples:\n  \
    orc plan                    list each service that changes, with the changed keys\n  \
    orc plan --steps            list each step with its number, cause and dependencies\n  \
    orc plan --json | jq .      the steps as JSON\n  \
    orc plan -q || orc up -d    run `up` only if something changed\n\n\
    Exit codes: 0 no changes, 2 changes pending, 1 error.")]
pub(crate) struct Plan {
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    /// Same as --format json
    #[arg(long, conflicts_with = "format")]
    json: bool,
    /// List each step instead of each service
    #[arg(long)]
    steps: bool,
    /// Print nothing; only set the exit code
    #[arg(short, long)]
    quiet: bool,
    /// Do not start dependencies
    #[arg(long)]
    no_deps: bool,
    /// Create containers without starting them
    #[arg(long)]
    no_start: bool,
    /// Plan as for `up --wait`, which waits for services to be running or healthy
    #[arg(long)]
    wait: bool,
    /// Give recreated containers new anonymous volumes
    #[arg(short = 'V', long)]
    renew_anon_volumes: bool,
    #[command(flatten)]
    converge: ConvergeFlags,
    /// Limit to these services and their dependencies
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Plan {
    pub(crate) async fn run(self, session: &Session, mut flags: ProjectFlags) -> Outcome {
        flags.creates_copy = self.converge.worktree;
        let project = flags.load(&self.services)?;
        let mut options = Up {
            no_deps: self.no_deps,
            start: !self.no_start,
            wait: self.wait,
            ..self
                .converge
                .up_options(&flags, &self.services)?
                .renewing_volumes(self.renew_anon_volumes)
        };
        let mut context = flags.open_target(session, &project).await?;
        context.options.dry_run = true;
        orc_deploy::worktree::owner::confirm_takeover(&context).await?;
        crate::source::checkout::take_over(session, &context, &mut options).await?;
        let copies_images = context.copy_group_images(&options).await?;
        context.yes = self.converge.yes;
        let old_images = old_code::kept_images(&context, &options).await;
        let Reply::Planned {
            outline: mut plan,
            changed_keys,
            standbys,
            backups,
        } = context.submit(Change::Query(Query::Plan(options))).await?
        else {
            return Err(orc_deploy::submit::unexpected_reply().into());
        };
        plan.warnings.extend(old_images);
        let changed = BTreeSet::from_iter(plan.steps.iter().filter_map(|it| it.service.clone()));
        let copies = old_code::copies(&context, &Vec::from_iter(changed)).await;
        plan.warnings.extend(copies.unwrap_or_default());
        if let Some(member) = &session.member {
            plan.warnings.extend(member.repeated_schedules(&project));
            let volumes = project.volumes.keys();
            plan.warnings.extend(volumes.map(|name| {
                format!("volume {name} is separate on each member: its data is not replicated")
            }));
        }
        let is_current =
            plan.steps.is_empty() && !copies_images && standbys.is_empty() && backups.is_empty();
        out::warnings(&plan.warnings);
        let is_json = self.json || self.format == Format::Json;
        match (self.quiet, is_json) {
            (true, _) => {}
            (false, true) => {
                let mut json = plan_json(&project, &plan);
                json["changed_keys"] = json!(changed_keys);
                if !standbys.is_empty() {
                    json["changed_standbys"] = json!(standbys);
                }
                if !backups.is_empty() {
                    json["changed_backups"] = json!(backups);
                }
                if let Some(member) = &session.member {
                    json["member"] = member.name.as_str().into();
                }
                out::line(&json.to_string());
            }
            (false, false) if is_current => out::note("Nothing to do"),
            (false, false) if self.steps => out::bytes(escape::text(&plan.to_string()).as_bytes()),
            (false, false) => plan
                .summary(&changed_keys)
                .iter()
                .for_each(|line| out::line(&escape::line(line))),
        }
        if !self.quiet && !is_json {
            if !backups.is_empty() {
                out::line(&escape::line(&format!(
                    "update x-orc-backup  ({})",
                    backups.join(", ")
                )));
            }
            for name in &standbys {
                out::line(&escape::line(&format!(
                    "volume {name}: update x-orc-standby"
                )));
            }
        }
        Ok(if is_current { OK } else { EXIT_CHANGES_PENDING })
    }
}

fn plan_json(project: &Project, plan: &plan::outline::Outline) -> serde_json::Value {
    let operations: Vec<_> = plan
        .steps
        .iter()
        .enumerate()
        .map(|(id, operation)| {
            json!({
                "id": id,
                "verb": operation.verb,
                "subject": operation.subject,
                "text": operation.text,
                "cause": operation.cause,
                "service": operation.service,
                "after": operation.after,
            })
        })
        .collect();
    json!({
        "project": project.name,
        "operations": operations,
        "warnings": plan.warnings,
    })
}
