//! Asks before a command destroys data of a protected environment.
//!
//! The project's record has the protection too, so it holds however the project is selected.

use std::collections::BTreeMap;

use orc_base::{Error, Kind, Result};
use orc_compose::model::Project;
use orc_compose::plan::Up;
use orc_compose::record::Record;
use orc_terminal::{escape, out, prompt, terminal};

use crate::deploy::execute::ProjectContext;
use crate::deploy::{options, record};

/// The command itself reports a damaged record, and rebuilds it.
async fn read(context: &ProjectContext<'_>) -> Result<Record> {
    match record::read(context).await {
        Err(error) if error.kind() == Kind::Invalid => Ok(Record::default()),
        result => record::ignore_unsupported(result),
    }
}

/// The name of the environment that protects the project, in its files or in its record.
pub async fn protecting(context: &ProjectContext<'_>) -> Result<Option<String>> {
    let both = [
        context.project.selected.clone(),
        read(context).await?.environment,
    ];
    let found = both.into_iter().flatten().find(|found| found.protected);
    Ok(found.map(|found| found.name))
}

/// Returns `Ok` if the command may go on. `effect` continues "this command".
pub async fn confirm(context: &ProjectContext<'_>, effect: &str, yes: bool) -> Result<()> {
    if yes || context.options.dry_run {
        return Ok(());
    }
    let Some(name) = protecting(context).await? else {
        return Ok(());
    };
    let text = format!(
        "{} is the protected environment {name}, and this command {effect}",
        context.project.name
    );
    if !terminal::stdin_is_terminal() {
        Err(Error::denied(format!(
            "project {text}: confirm in a terminal, or with `--yes`"
        )))
    } else if prompt::confirm_async(format!("Project {}.", escape::line(&text))).await? {
        Ok(())
    } else {
        Err(Error::denied("not confirmed: nothing was changed"))
    }
}

/// For a release that discards anonymous volumes, or has the settings of another environment than the last one.
pub(crate) async fn confirm_release(
    context: &ProjectContext<'_>,
    up: &Up,
    yes: bool,
) -> Result<()> {
    if up.renew_anonymous_volumes {
        confirm(context, "discards its anonymous volumes", yes).await?;
    }
    let (project, record) = (context.project, read(context).await?);
    let selected = project.selected.as_ref().map(|own| &own.name);
    let Some(last) = record
        .environment
        .filter(|last| record.location.is_some() && selected != Some(&last.name))
    else {
        return Ok(());
    };
    let effect = format!("deploys it without `--env-name {}`", last.name);
    if last.protected && !yes && !context.options.dry_run {
        return confirm(context, &effect, false).await;
    }
    out::warning(&format!(
        "project {} is environment {}, and this command {effect}",
        project.name, last.name
    ));
    Ok(())
}

/// The variables for the secrets of a recorded revision. Those of one environment must not stand in for another's.
pub(crate) fn variables(own: &Project, record: &Record) -> BTreeMap<String, String> {
    let mut variables = options::environment();
    if let Some(last) = &record.environment {
        variables.insert("COMPOSE_DISABLE_ENV_FILE".into(), "true".into());
        if own
            .selected
            .as_ref()
            .is_none_or(|own| own.name != last.name)
        {
            return variables;
        }
    }
    variables.extend(own.environment.clone());
    variables
}
