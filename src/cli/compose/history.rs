//! `history`: what ran before.

use clap::Args;
use orc_client::exit::{OK, Outcome};
use orc_compose::state::history::{History as Revisions, Revision};
use orc_project::revisions;
use orc_ui::format::{Format, Row};
use orc_ui::{escape, out, views};

use crate::format_flags::FormatFlags;
use crate::project::ProjectFlags;
use crate::session::Session;

/// Show the project's revision history, with the Compose file and images of each revision
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc compose history           list recent revisions of the current project\n  \
    orc compose history 3         show the Compose file and images of revision 3\n  \
    orc compose rollback 3        roll back to revision 3\n\n\
    A revision is recorded when `up` or `rollback` changes something. The last 20 are kept, even\n\
    after `down`. Secret and config files are not saved.")]
pub(crate) struct History {
    #[command(flatten)]
    format: FormatFlags,
    /// Only show revision numbers
    #[arg(short, long)]
    quiet: bool,
    /// Delete all revisions
    #[arg(long, conflicts_with_all = ["format", "json", "quiet", "revision"])]
    clear: bool,
    /// Revision whose Compose file to show
    #[arg(value_name = "REVISION")]
    revision: Option<u64>,
}

impl History {
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let project = flags.load_or_name(&[])?;
        let work = flags.work(session, &project).await?;
        if self.clear {
            revisions::clear(&work).await?;
            return Ok(OK);
        }
        let history = revisions::read(&work).await?;
        match self.revision {
            Some(number) => self.one(history.find(Some(number))?),
            None => self.all(&history, session),
        }
    }

    fn one(&self, revision: &Revision) -> Outcome {
        if matches!(self.format.read()?, Format::Json) {
            out::line(&views::revision::object(revision).to_string());
            return Ok(OK);
        }
        for (service, ran) in &revision.services {
            let digest = ran.digests.first().unwrap_or(&ran.image_id);
            out::line(&format!(
                "# {}: {} ({})",
                escape::line(service),
                escape::line(&ran.image),
                escape::line(digest)
            ));
        }
        out::bytes(escape::text(&revision.text).as_bytes());
        Ok(OK)
    }

    fn all(&self, history: &Revisions, session: &Session) -> Outcome {
        if self.quiet {
            let numbers = history.revisions.iter().rev();
            numbers.for_each(|one| out::line(&one.number.to_string()));
            return Ok(OK);
        }
        let format = self.format.read()?;
        let earlier = std::iter::once(None).chain(history.revisions.iter().map(Some));
        let mut rows: Vec<Row> = history
            .revisions
            .iter()
            .zip(earlier)
            .map(|(one, earlier)| views::revision::row(one, earlier, session.now()))
            .collect();
        rows.reverse();
        format.print(views::revision::COLUMNS, &rows)?;
        Ok(OK)
    }
}
