//! Restores a project under its own name. No checkout is read or written.
//!
//! The data goes where the daemon has it. The definition and the other files are deployed from a temporary directory,
//! as a source deploys a commit, unless the project needs a new directory.

use std::path::{Path, PathBuf};

use orc_base::{Error, Result};
use orc_compose::document::members_mut;
use orc_compose::model::Project;
use orc_compose::model::environment::Environment;
use orc_compose::record::definition::PRIVATE_DIR;
use orc_compose::record::{Location, Record};
use orc_docker_api::sources::{CHECKOUT_DIR, is_in_checkout};
use orc_host::backup::{ProjectDefinition, Repository, Scope};
use orc_terminal::out;

pub use crate::backup::directory::COMPOSE_FILES;
use crate::backup::restore::Restore;
use crate::backup::scratch::Scratch;
use crate::backup::series::RestoreJournal;
use crate::backup::session::Session;
use crate::connection::Connection;
use crate::context::ProjectContext;
use crate::options::RunOptions;
use crate::select;

/// Where the project's files are written for the user.
pub enum Export {
    Never,
    /// If the directory that it was deployed from is gone, or the daemon does not know it.
    IfLost(PathBuf),
    Always(PathBuf),
}

pub struct InPlace {
    pub export: Export,
    pub location: Option<Location>,
    pub force: bool,
    pub journal: RestoreJournal,
    pub keeps_replaced: bool,
    pub start: bool,
    pub options: RunOptions,
    pub repository: Repository,
    /// That of `--env-name`.
    pub environment: Option<Environment>,
}

impl InPlace {
    pub async fn run(self, connection: &dyn Connection, session: &mut Session) -> Result<()> {
        let Scope::Project(definition) = &mut session.manifest.scope else {
            return Err(Error::invalid("not a backup of a project"));
        };
        let mut named = Project::default();
        named.name.clone_from(&definition.name);
        let location = select::locate(connection, &named, None).await?.target;
        let context = &select::open_at(connection, self.options, &named, location).await?;
        let (record, is_whole) = (
            context.record_or_empty().await?,
            self.journal.pending.only.is_empty(),
        );
        if is_whole && definition.author.is_none() {
            keep_access(context, &record, definition).await?;
        }
        let scratch = Scratch::new()?;
        let mut files = record
            .revisions
            .iter()
            .rfind(|last| last.author.is_none())
            .map(|last| last.files.clone())
            .unwrap_or_default();
        let directory = match self.export {
            Export::Always(directory) if is_whole => directory,
            Export::IfLost(directory) if is_whole && is_lost(context, files.first()).await => {
                directory
            }
            _ => {
                // Its paths may lead upwards.
                let paths = definition.paths.keys().chain(definition.files.keys());
                let depth = paths
                    .map(|path| path.split('/').filter(|part| *part == "..").count())
                    .max()
                    .unwrap_or(0);
                (0..=depth).fold(scratch.path.join(CHECKOUT_DIR), |parent, _| {
                    parent.join(&named.name)
                })
            }
        };
        files.retain(|_| is_in_checkout(&directory));
        let restore = Restore {
            directory,
            files,
            location: self.location,
            force: self.force,
            clone_id: None,
            withheld: None,
            journal: Some(self.journal),
            keeps_replaced: self.keeps_replaced,
            start: self.start,
            verifies_within: None,
            options: self.options,
            origin: Some((self.repository, self.environment)),
            own: None,
        };
        restore.run(connection, session).await
    }
}

async fn is_lost(context: &ProjectContext<'_>, file: Option<&PathBuf>) -> bool {
    match file {
        Some(file) if is_in_checkout(file) || file.exists() => false,
        Some(file) => context
            .inspect_path("", file)
            .await
            .is_some_and(|state| !state.kind.has_content()),
        None => true,
    }
}

async fn keep_access(
    context: &ProjectContext<'_>,
    record: &Record,
    definition: &mut ProjectDefinition,
) -> Result<()> {
    let (running, known) = (
        context.running(&context.observe().await?).await?,
        definition.compose["secrets"].clone(),
    );
    for name in record.keep_access(&mut definition.compose, &running)? {
        out::warning(&format!(
            "the routes of {name} keep their current access rules: only `orc up` changes those"
        ));
    }
    // The daemon has the values of the secrets that these have brought along.
    for (key, secret) in
        members_mut(&mut definition.compose, "/secrets").filter(|(key, _)| known[*key].is_null())
    {
        if let Some(file) = secret.get_mut("file") {
            *file = Path::new(PRIVATE_DIR)
                .join("secrets")
                .join(key)
                .to_string_lossy()
                .into();
        }
    }
    Ok(())
}
