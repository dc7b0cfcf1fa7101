//! The flags that select what is backed up, and the repository.

use std::path::PathBuf;

use clap::Args;
use orc_base::{Error, Kind, Result, os};
use orc_compose::model::Project;
use orc_compose::model::protection::BackupSettings;
use orc_compose::record;
use orc_deploy::backup::series;
use orc_deploy::connection::Connection as _;
use orc_deploy::options::environment;
use orc_deploy::protection::data::Data;
use orc_deploy::protection::environment::{ask, confirm, confirm_replacement};
use orc_deploy::protection::settings;
use orc_deploy::select;
use orc_host::backup::{Backup, Keep, Location, Policy, Repository, Scope};
use orc_host::volume::snapshot::FREEZE_TIMEOUT;

use crate::project::ProjectFlags;
use crate::protection;
use crate::session::Session;

#[derive(Debug, Args)]
pub(crate) struct SelectionFlags {
    /// Directory on the daemon's host, or s3:URL [default: the daemon's, or else the Compose file's]
    #[arg(short, long, value_name = "REPOSITORY", global = true)]
    repository: Option<String>,
    /// File with the repository's password [default: the daemon's, or else the Compose file's]
    #[arg(long, value_name = "FILE", global = true)]
    pub(super) password_file: Option<PathBuf>,
    /// Compose file; if repeated, later files override earlier ones
    #[arg(short, long, value_name = "FILE", global = true)]
    file: Vec<PathBuf>,
    /// Project name
    #[arg(short, long, value_name = "NAME", global = true)]
    project_name: Option<String>,
    /// File of environment variables to use instead of .env
    #[arg(long, value_name = "FILE", global = true)]
    env_file: Vec<PathBuf>,
    /// Project directory
    #[arg(long, value_name = "DIR", global = true)]
    pub(super) project_directory: Option<PathBuf>,
    /// Select a Kubernetes namespace with its claims instead of a project
    #[arg(short, long, value_name = "NAME", global = true)]
    namespace: Option<String>,
    /// Select the cluster's own state instead of a project
    #[arg(long, global = true)]
    cluster_state: bool,
    /// Do not ask before changing the data of a protected environment
    #[arg(short, long, global = true)]
    yes: bool,
}

#[derive(Clone, Copy)]
pub(super) enum Effect {
    DeletesBackups,
    ReplacesData,
}

pub(super) struct Selection {
    pub(super) flags: SelectionFlags,
    pub(super) project_flags: ProjectFlags,
    /// At most one of these two is set. A project may have only a name.
    pub(super) project: Option<Project>,
    pub(super) scope: Option<Scope>,
    settings: Option<BackupSettings>,
    stored: Option<Policy>,
}

impl Selection {
    pub(super) async fn resolve(flags: SelectionFlags, session: &Session) -> Result<Self> {
        let names_project = flags.project_name.is_some() || !flags.file.is_empty();
        let scope = match (&flags.namespace, flags.cluster_state, names_project) {
            (None, false, _) => None,
            (Some(name), false, false) => Some(Scope::Namespace(name.clone())),
            (None, true, false) => Some(Scope::ClusterState),
            _ => {
                return Err(Error::invalid(
                    "select only one of a project, --namespace and --cluster-state",
                ));
            }
        };
        let mut project_flags = ProjectFlags {
            file: flags.file.clone(),
            project_name: flags.project_name.clone(),
            env_file: flags.env_file.clone(),
            project_directory: flags.project_directory.clone(),
            ..ProjectFlags::default()
        };
        project_flags.prepare(session)?;
        let loaded = if scope.is_none() {
            Some(project_flags.load_or_record(session).await)
        } else {
            None
        };
        let project = match loaded {
            Some(Err(error))
                if error.kind() == Kind::NotFound
                    && !names_project
                    && project_flags.env_name.is_none() =>
            {
                None
            }
            project => project.transpose()?,
        };
        let settings = project
            .as_ref()
            .map(orc_compose::record::backup::settings)
            .transpose()?
            .flatten();
        let mut selection = Self {
            flags,
            project_flags,
            project,
            scope,
            settings,
            stored: None,
        };
        if let Some(subject) = selection.subject() {
            selection.stored = session.backups().await?.policy(&subject).await?;
        }
        // The file stands in only on a daemon that has no settings.
        selection.settings.take_if(|_| selection.stored.is_some());
        Ok(selection)
    }

    /// Asks first if `subject` is a protected project, or its namespace.
    pub(super) async fn confirm(
        &self,
        session: &Session,
        subject: &str,
        effect: Effect,
    ) -> Result<()> {
        let prefixes = [
            Scope::project_subject(""),
            Scope::Namespace(String::new()).subject(),
        ];
        let Some(name) = prefixes
            .iter()
            .find_map(|prefix| subject.strip_prefix(prefix))
        else {
            return Ok(());
        };
        // A namespace has no file that could protect it.
        if subject.starts_with(&prefixes[1])
            && !self.flags.yes
            && let Some(protected) = protection::selected(session).await?
        {
            let verb = match effect {
                Effect::DeletesBackups => "deletes backups of",
                Effect::ReplacesData => "replaces the data of",
            };
            let namespace = Data::Object {
                title: format!("namespace {name}"),
                namespace: Some(name.to_owned()),
            };
            return protected.ask(verb, &[namespace]).await;
        }
        let mut project = self
            .project
            .clone()
            .filter(|own| own.name == name)
            .unwrap_or_default();
        name.clone_into(&mut project.name);
        let options = self.project_flags.run_options();
        // This also finds the record of a project on the cluster.
        let context = select::open_at(session, options, &project, record::Location::Host).await?;
        let yes = self.flags.yes;
        match effect {
            Effect::DeletesBackups => confirm(&context, "deletes its backups", yes).await,
            Effect::ReplacesData => {
                confirm_replacement(&context, "replaces its data with a backup", yes).await
            }
        }
    }

    /// Asks before a backup is deleted that may be that of a protected environment on another daemon.
    pub(super) async fn confirm_foreign(&self, session: &Session, backup: &Backup) -> Result<()> {
        if self.flags.yes
            || self
                .project
                .as_ref()
                .is_none_or(|own| !own.has_environments)
            || series::owner(session, &backup.subject).await?.owns(backup)
        {
            return Ok(());
        }
        ask(&format!(
            "backup {} is from {}, which may be another environment",
            backup.short_id(),
            backup.origin()
        ))
        .await
    }

    /// Whether the command runs in a checkout, even one whose files do not load.
    pub(super) fn has_checkout(&self) -> bool {
        let outline = self
            .project_flags
            .base_load_options(&[])
            .and_then(|options| orc_compose::load::outline(&options));
        outline.is_ok_and(|(project, _)| !project.files.is_empty())
    }

    pub(super) fn subject(&self) -> Option<String> {
        self.scope
            .as_ref()
            .map(Scope::subject)
            .or_else(|| Some(Scope::project_subject(&self.project.as_ref()?.name)))
    }

    pub(super) fn required_subject(&self) -> Result<String> {
        self.subject()
            .ok_or_else(|| Error::invalid("select --project-name, --namespace or --cluster-state"))
    }

    pub(super) fn includes(&self, backup: &Backup) -> bool {
        self.subject()
            .is_none_or(|subject| subject == backup.subject)
    }

    fn configured_location(&self) -> Option<Location> {
        self.settings
            .as_ref()
            .map(|settings| settings.repository.0.clone())
            .or_else(|| Some(self.stored.as_ref()?.repository.location.clone()))
    }

    /// Flags come first. The shell's credentials may be the application's, so the daemon's repository uses its own.
    pub(super) fn repository(&self) -> Result<Repository> {
        let missing = |flag: &str| {
            Error::invalid(format!(
                "missing {flag}: pass it, or add x-orc-backup to the Compose file"
            ))
        };
        let location = match self
            .flags
            .repository
            .as_deref()
            .map(str::parse)
            .transpose()
            .map_err(|error: Error| error.within("invalid --repository"))?
        {
            Some(Location::Directory(path)) => {
                Location::Directory(os::daemon_path(orc_compose::load::files::join(
                    &orc_commands::input::current_dir()?,
                    &os::to_slash(path),
                )))
            }
            given => given
                .or(self.configured_location())
                .ok_or_else(|| missing("--repository"))?,
        };
        let password = match self.flags.password_file.as_ref().or(self
            .settings
            .as_ref()
            .map(|settings| &settings.password_file))
        {
            Some(file) => settings::read_password(file)?,
            None => self
                .stored
                .as_ref()
                .ok_or_else(|| missing("--password-file"))?
                .repository
                .password
                .clone(),
        };
        let mut variables = environment();
        variables.extend(
            self.project
                .iter()
                .flat_map(|project| project.environment.clone()),
        );
        variables.retain(|_, _| self.stored.is_none() || self.flags.repository.is_some());
        settings::repository(location, password, &variables)
    }

    pub(super) async fn policy(&self, session: &Session) -> Result<Policy> {
        let repository = self.repository()?;
        let scope = match (&self.scope, &self.project) {
            (Some(scope), _) => scope.clone(),
            (None, Some(project)) => {
                settings::deployed_scope(&self.project_flags.open_target(session, project).await?)
                    .await?
            }
            (None, None) => {
                return Err(Error::not_found(
                    "no Compose file found: select something with --project-name, --namespace or --cluster-state",
                ));
            }
        };
        let mut policy = match (&self.settings, self.stored.clone()) {
            (Some(settings), _) => {
                orc_compose::record::backup::policy(settings, scope, repository)?
            }
            (None, Some(stored)) => Policy {
                scope,
                repository,
                ..stored
            },
            (None, None) => Policy {
                scope,
                repository,
                schedule: None,
                keep: Keep::default(),
                freeze_timeout: FREEZE_TIMEOUT,
                keeps_exactly: false,
            },
        };
        // The retention was chosen for the configured repository.
        if self.configured_location().as_ref() != Some(&policy.repository.location) {
            policy.keep = Keep::default();
        }
        Ok(policy)
    }
}
