//! `history`: what ran before.

use clap::Args;
use orc_compose::state::history::{History as Revisions, Revision};
use orc_project::revisions;
use serde_json::{Value, json};

use crate::cli::describe;
use crate::cli::failure::{OK, Outcome};
use crate::cli::format_flags::FormatFlags;
use crate::cli::project::ProjectFlags;
use crate::cli::session::Session;
use orc_ui::format::{Column, Format, Row};
use orc_ui::{escape, out};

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

const COLUMNS: &[Column] = &[
    ("REVISION", "Revision"),
    ("WHEN", "RunningSince"),
    ("BY", "By"),
    ("CHANGES", "Changes"),
];

impl History {
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let project = flags.load_or_name(&[])?;
        if self.clear {
            revisions::clear(session, &project.name).await?;
            return Ok(OK);
        }
        let history = revisions::read(session, &project.name).await?;
        match self.revision {
            Some(number) => self.one(history.find(Some(number))?),
            None => self.all(&history, session),
        }
    }

    fn one(&self, revision: &Revision) -> Outcome {
        if matches!(self.format.read()?, Format::Json) {
            out::line(&object(revision).to_string());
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
            .map(|(one, earlier)| row(one, earlier, session))
            .collect();
        rows.reverse();
        format.print(COLUMNS, &rows)?;
        Ok(OK)
    }
}

fn row(revision: &Revision, earlier: Option<&Revision>, session: &Session) -> Row {
    Row::default()
        .with("Revision", revision.number)
        .with("RunningSince", describe::ago(revision.time, session.now()))
        .with("By", revision.by.clone())
        .with("Changes", changes(revision, earlier))
        .with("Time", revision.time.to_string())
        .with("Services", images(revision))
}

/// `web (image), db (new)`.
fn changes(revision: &Revision, earlier: Option<&Revision>) -> String {
    let changes = revision.changes(earlier);
    let words: Vec<String> = changes
        .iter()
        .map(|(service, what)| format!("{service} ({})", what.join(", ")))
        .collect();
    match words.is_empty() {
        true => "no container changes".into(),
        false => words.join(", "),
    }
}

fn images(revision: &Revision) -> Value {
    let services = revision.services.iter();
    let image = |ran: &orc_compose::state::history::Ran| json!({"Image": ran.image, "ImageID": ran.image_id, "Digests": ran.digests, "ConfigHash": ran.hash});
    services
        .map(|(name, ran)| (name.clone(), image(ran)))
        .collect::<serde_json::Map<_, _>>()
        .into()
}

fn object(revision: &Revision) -> Value {
    json!({
        "Revision": revision.number,
        "Time": revision.time.to_string(),
        "By": revision.by,
        "Services": images(revision),
        "File": revision.text,
    })
}
