//! `compose history`: lists the deployed revisions of a project, or shows one.

use clap::Args;
use orc_commands::exit::{OK, Outcome};
use orc_compose::job::request::Change;
use orc_compose::record::{Record, Revision};
use orc_terminal::format::{Format, Row};
use orc_terminal::{escape, out, views};

use crate::format_flags::FormatFlags;
use crate::project::ProjectFlags;
use crate::session::Session;

/// Show the project's revision history, with the Compose file and images of each revision
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc compose history           list recent revisions of the current project\n  \
    orc compose history 3         show the Compose file and images of revision 3\n  \
    orc compose rollback 3        roll back to revision 3\n\n\
    Every deployment that changes something or fails is a revision. The last 20 good ones and 10 others\n\
    are kept, even after `down`. For rollbacks, the daemon also stores the secrets of the latest revision\n\
    and the last 5 good ones, until `down -v` or `--clear`. They are never shown.")]
pub(crate) struct History {
    #[command(flatten)]
    format: FormatFlags,
    /// Only show revision numbers
    #[arg(short, long)]
    quiet: bool,
    /// Delete all revisions
    #[arg(long, conflicts_with_all = ["format", "json", "quiet", "revision"])]
    clear: bool,
    /// Do not ask before changing the data of a protected environment
    #[arg(short, long)]
    yes: bool,
    /// Revision whose Compose file to show
    #[arg(value_name = "REVISION")]
    revision: Option<u64>,
}

impl History {
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let project = flags.load_or_record(session).await?;
        let mut context = flags.open_target(session, &project).await?;
        if self.clear {
            context.yes = self.yes;
            context.submit(Change::ClearHistory).await?;
            return Ok(OK);
        }
        let history = context.record().await?;
        match self.revision {
            Some(number) => self.print_revision(history.find(number)?),
            None => self.print_list(&history, session),
        }
    }

    fn print_revision(&self, revision: &Revision) -> Outcome {
        if matches!(self.format.parse()?, Format::Json) {
            out::line(&views::revision::to_json(revision).to_string());
            return Ok(OK);
        }
        for (service, deployed) in &revision.services {
            let digest = deployed.digests.first().unwrap_or(&deployed.image_id);
            out::line(&format!(
                "# {}: {} ({})",
                escape::line(service),
                escape::line(&deployed.image),
                escape::line(digest)
            ));
        }
        out::bytes(escape::text(&revision.text).as_bytes());
        Ok(OK)
    }

    fn print_list(&self, history: &Record, session: &Session) -> Outcome {
        if self.quiet {
            let numbers = history.revisions.iter().rev();
            numbers.for_each(|revision| out::line(&revision.number.to_string()));
            return Ok(OK);
        }
        let format = self.format.parse()?;
        // What an attempt did not achieve is a change of the revision that did.
        let previous = history
            .revisions
            .iter()
            .enumerate()
            .map(|(index, revision)| {
                history.revisions[..index].iter().rfind(|earlier| {
                    earlier.outcome.is_good()
                        || !revision.outcome.is_good()
                        || !revision.changes(Some(earlier)).is_empty()
                })
            });
        let mut rows: Vec<Row> = history
            .revisions
            .iter()
            .zip(previous)
            .map(|(revision, previous)| {
                views::revision::row(revision, previous, session.now())
                    .with("ProjectID", history.id.as_str())
            })
            .collect();
        rows.reverse();
        format.print(views::revision::COLUMNS, &rows)?;
        Ok(OK)
    }
}
