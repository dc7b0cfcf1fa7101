//! Asks before a command destroys data of a protected environment. The daemon decides when.
//!
//! The project's record has the protection too, so it holds however the project is selected.

use orc_base::{Error, Kind, Result};
use orc_compose::job::request::{Change, Query};
use orc_compose::record::Record;
use orc_terminal::{escape, prompt, terminal};

use crate::context::ProjectContext;

/// The command itself reports a damaged record, and rebuilds it.
async fn read(context: &ProjectContext<'_>) -> Result<Record> {
    match context.record().await {
        Err(error) if error.kind() == Kind::Invalid => Ok(Record::default()),
        result => result,
    }
}

/// The name of the environment that protects the project, in its files or in its record.
pub async fn protecting(context: &ProjectContext<'_>) -> Result<Option<String>> {
    Ok(read(context).await?.protecting(context.project))
}

/// Fails unless the user confirms in a terminal.
pub async fn ask(text: &str) -> Result<()> {
    if !terminal::stdin_is_terminal() {
        Err(Error::denied(format!(
            "{text}: confirm in a terminal, or with `--yes`"
        )))
    } else if prompt::confirm_async(format!("Warning: {}.", escape::line(text))).await? {
        Ok(())
    } else {
        Err(Error::denied("not confirmed: nothing was changed"))
    }
}

/// Like [`ask`]. `effect` continues "this command".
pub(crate) async fn ask_protected(project: &str, environment: &str, effect: &str) -> Result<()> {
    ask(&format!(
        "project {project} is the protected environment {environment}, and this command {effect}"
    ))
    .await
}

/// Fails if `--env-name` leads to the project of another environment, which is protected.
pub async fn check_selected(context: &ProjectContext<'_>) -> Result<()> {
    let Some(own) = &context.project.selected else {
        return Ok(());
    };
    let record = read(context).await?;
    let other = record
        .environment
        .filter(|last| last.protected && record.location.is_some() && last.name != own.name);
    Error::all(other.map(|last| {
        Error::denied(format!(
            "project {} is the protected environment {}: use that name, or give environment {} another `project_name` or `context`",
            context.project.name, last.name, own.name
        ))
    }))
}

/// Returns `Ok` if the command may go on. `effect` continues "this command".
pub async fn confirm(context: &ProjectContext<'_>, effect: &str, yes: bool) -> Result<()> {
    ask_daemon(context, Query::Confirm(effect.to_owned()), yes).await
}

/// Like [`confirm`], for a restore or a clone.
pub async fn confirm_replacement(
    context: &ProjectContext<'_>,
    effect: &str,
    yes: bool,
) -> Result<()> {
    ask_daemon(context, Query::ConfirmReplacement(effect.to_owned()), yes).await
}

async fn ask_daemon(context: &ProjectContext<'_>, query: Query, yes: bool) -> Result<()> {
    let context = context.clone().with_yes(yes);
    context.submit(Change::Query(query)).await.map(drop)
}
