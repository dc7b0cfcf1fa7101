//! The flags that select a Compose project, and loading that project.

mod offline;

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use orc_base::{Error, Kind, Result};
use orc_commands::input;
use orc_commands::settings::warn_once;
use orc_compose::converge;
use orc_compose::job::request::Change;
use orc_compose::load::consulted::Consulted;
use orc_compose::load::files::MAX_FILE_BYTES;
use orc_compose::load::remote::RemoteFetcher;
use orc_compose::load::{self, LoadOptions, Loaded};
use orc_compose::model::Project;
use orc_compose::record::Location;
use orc_compose::worktree::Lookup;
use orc_deploy::connection::Connection as _;
use orc_deploy::context::ProjectContext;
use orc_deploy::options::{RunOptions, environment};
use orc_deploy::protection::environment::check_selected;
use orc_deploy::remote::consent;
use orc_deploy::remote::fetcher::Fetcher;
use orc_deploy::select;
use orc_deploy::worktree::ignored_files::Copied;
use orc_deploy::worktree::settings::establish;
use orc_terminal::color::Ansi;
use orc_terminal::progress::{EventOptions, Mode};
use orc_terminal::{out, status};

use crate::client_flags::variable;
use crate::compose::settings::Settings;
use crate::endpoint::DaemonEndpoint;
use crate::session::Session;

const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";

/// Project flags of `orc compose`, `orc up` and `orc down`, accepted before or after the subcommand.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ProjectFlags {
    /// Compose file, or - for standard input; if repeated, later files override earlier ones
    #[arg(short, long, value_name = "FILE", help_heading = "Project")]
    pub(crate) file: Vec<PathBuf>,
    /// Project name
    #[arg(short, long, value_name = "NAME", help_heading = "Project")]
    pub(crate) project_name: Option<String>,
    /// Enable a profile
    #[arg(long, value_name = "PROFILE", help_heading = "Project")]
    pub(crate) profile: Vec<String>,
    /// File of environment variables to use instead of .env
    #[arg(long, value_name = "FILE", help_heading = "Project")]
    pub(crate) env_file: Vec<PathBuf>,
    /// Base directory for relative paths
    #[arg(long, alias = "workdir", value_name = "DIR", help_heading = "Project")]
    pub(crate) project_directory: Option<PathBuf>,
    /// Type of progress output [default: auto]
    #[arg(
        id = "progress",
        long,
        value_name = "PROGRESS",
        value_enum,
        help_heading = "Project"
    )]
    pub(crate) progress_flag: Option<Mode>,
    /// When to print ANSI control sequences [default: auto]
    #[arg(
        id = "ansi",
        long,
        value_name = "ANSI",
        value_enum,
        help_heading = "Project"
    )]
    pub(crate) ansi_flag: Option<Ansi>,
    /// Same as `--ansi never`
    #[arg(long, hide = true, conflicts_with = "ansi")]
    pub(crate) no_ansi: bool,
    /// Accepted for compatibility; the client has no debug log
    #[arg(long, hide = true)]
    pub(crate) verbose: bool,
    /// Accepted with a warning; the daemon decides which registries are insecure
    #[arg(long, hide = true, value_name = "REGISTRY")]
    pub(crate) insecure_registry: Vec<String>,
    /// Maximum parallelism; -1 for unlimited
    #[arg(
        long,
        value_name = "NUMBER",
        allow_negative_numbers = true,
        help_heading = "Project"
    )]
    pub(crate) parallel: Option<i64>,
    /// Separate name parts with `_`, as Compose v1 did
    #[arg(long, help_heading = "Project")]
    pub(crate) compatibility: bool,
    /// Include resources that no service uses
    #[arg(long, global = true, help_heading = "Project")]
    pub(crate) all_resources: bool,
    /// Print the planned actions without executing them
    #[arg(long, global = true, help_heading = "Project")]
    pub(crate) dry_run: bool,
    /// Act on the cluster; `up` moves the project there, and initializes a swarm if needed [default: where the project runs]
    #[arg(long, global = true, help_heading = "Project")]
    pub(crate) cluster: bool,
    /// Act on this host; `up` moves the project here
    #[arg(
        long,
        global = true,
        conflicts_with = "cluster",
        help_heading = "Project"
    )]
    pub(crate) no_cluster: bool,
    /// The global `--env-name`, unless it is set before `prepare`.
    #[arg(skip)]
    pub(crate) env_name: Option<String>,
    /// `--worktree` of the commands that have it.
    #[arg(skip)]
    pub(crate) creates_copy: bool,
    /// Whether the files are stack files. Set by the `stack` commands.
    #[arg(skip)]
    pub(crate) stack_syntax: bool,
    /// The resolved progress mode. `prepare` sets this field and those below.
    #[arg(skip)]
    pub(crate) progress: Mode,
    /// The resolved ANSI mode.
    #[arg(skip)]
    pub(crate) ansi: Ansi,
    #[arg(skip)]
    pub(crate) events: EventOptions,
    /// Flag defaults from `.env`.
    #[arg(skip)]
    pub(crate) settings: Settings,
    /// The daemon that runs the project, to which the user's confirmations apply.
    #[arg(skip)]
    pub(crate) daemon: DaemonEndpoint,
    /// The member of a context group, whose override file applies.
    #[arg(skip)]
    pub(crate) member: Option<String>,
    /// The command runs once for each member.
    #[arg(skip)]
    pub(crate) is_group: bool,
    /// Fetches remote Compose files.
    #[arg(skip)]
    pub(crate) remotes: Option<Arc<dyn RemoteFetcher>>,
    /// The files that the loads have used.
    #[arg(skip)]
    pub(crate) consulted: Arc<Consulted>,
}

/// Selects the project when a service name is given instead of a container name. These commands use `-f`
/// for other flags, so the file flag has no short form.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ServiceFlags {
    /// Compose file, when NAME is a service
    #[arg(
        id = "compose_file",
        long = "file",
        value_name = "FILE",
        help_heading = "Project"
    )]
    file: Vec<PathBuf>,
    /// Project name, when NAME is a service
    #[arg(short, long, value_name = "NAME", help_heading = "Project")]
    pub(crate) project_name: Option<String>,
}

impl ServiceFlags {
    pub(crate) fn into_project_flags(self, session: &Session) -> ProjectFlags {
        ProjectFlags {
            file: self.file,
            project_name: self.project_name,
            remotes: Some(Arc::new(Fetcher::new(session.endpoint.clone(), |_| None))),
            ..ProjectFlags::for_daemon(&session.endpoint)
        }
    }
}

impl ProjectFlags {
    /// For a command that does not call [`Self::prepare`].
    pub(crate) fn for_daemon(daemon: &DaemonEndpoint) -> Self {
        Self {
            env_name: daemon.client.env_name.clone(),
            daemon: daemon.clone(),
            ..Self::default()
        }
    }

    /// Builds the loader options from the flags, the environment and stdin.
    pub(crate) fn load_options(&self, services: &[String]) -> Result<LoadOptions> {
        Ok(LoadOptions {
            stdin: self.stdin()?,
            ..self.base_load_options(services)?
        })
    }

    /// Like [`Self::load_options`], but does not consume stdin, which can be read only once.
    pub(crate) fn base_load_options(&self, services: &[String]) -> Result<LoadOptions> {
        Ok(LoadOptions {
            files: self.file.clone(),
            member: self.member.clone(),
            project_directory: self.project_directory.clone(),
            project_name: self.project_name.clone().filter(|name| !name.is_empty()),
            env_name: self.env_name.clone(),
            active_profiles: self.profile.clone(),
            env_files: self.env_file.clone(),
            environment: environment(),
            working_dir: input::current_dir()?,
            services: services.to_vec(),
            remotes: self.remotes.clone(),
            consulted: Some(self.consulted.clone()),
            compatibility: self.compatibility,
            defer_checks: true,
            stack_syntax: self.stack_syntax,
            worktree: (!self.stack_syntax).then(|| Lookup {
                daemon: self.daemon_key(),
                creates: self.creates_copy,
            }),
            ..LoadOptions::default()
        })
    }

    /// For [`Lookup::daemon`]: the daemon's address, or nothing if it is on this machine.
    pub(crate) fn daemon_key(&self) -> String {
        if let Some(file) = self.daemon.kubeconfig() {
            return file.display().to_string();
        }
        let endpoint = self.daemon.context_endpoint(&self.daemon.context_name());
        let host = endpoint.ok().map(|endpoint| endpoint.host);
        host.filter(|host| !host.starts_with("unix://") && !host.starts_with("npipe://"))
            .unwrap_or_default()
    }

    /// Applies the defaults from `.env`, rejects conflicting flags, and sets up the output mode and the
    /// fetcher of remote files.
    pub(crate) fn prepare(&mut self, session: &Session) -> Result<()> {
        // clap detects the conflict only if both flags are on the same side of the subcommand.
        if self.cluster && self.no_cluster {
            return Err(Error::invalid(
                "`--cluster` conflicts with `--no-cluster`: remove one of them",
            ));
        }
        self.env_name = self
            .env_name
            .take()
            .or(session.endpoint.client.env_name.clone());
        self.apply_settings(Settings::load(&self.base_load_options(&[])?))?;
        if let Some(enabled) = self.settings.get_bool("COMPOSE_STATUS_STDOUT") {
            status::set_use_stdout(enabled);
        }
        for registry in &self.insecure_registry {
            out::warning(&format!(
                "`--insecure-registry {registry}` is ignored: list it under `insecure-registries` in daemon.json"
            ));
        }
        self.events.as_docker = session.endpoint.client.as_docker && !self.stack_syntax;
        self.daemon = session.endpoint.clone();
        self.is_group = session.member.is_some();
        self.member = session.member_name();
        let fetcher = Fetcher::new(session.endpoint.clone(), |name| self.settings.get(name));
        self.remotes = Some(Arc::new(fetcher));
        if self.progress == Mode::Json {
            out::use_json();
        }
        match (self.progress, self.ansi) {
            (Mode::Tty, Ansi::Never) => Err(Error::invalid(
                "`--progress tty` conflicts with `--ansi never`: remove one of them",
            )),
            (Mode::Plain, Ansi::Always) => Err(Error::invalid(
                "`--progress plain` conflicts with `--ansi always`: remove one of them",
            )),
            _ => Ok(()),
        }
    }

    /// Uses `settings` as defaults for the flags that were not given.
    fn apply_settings(&mut self, settings: Settings) -> Result<()> {
        let progress = settings.get_enum("COMPOSE_PROGRESS")?;
        self.progress = self.progress_flag.or(progress).unwrap_or_default();
        let ansi = settings.get_enum("COMPOSE_ANSI")?;
        let no_ansi = self.no_ansi.then_some(Ansi::Never);
        self.ansi = self.ansi_flag.or(no_ansi).or(ansi).unwrap_or_default();
        let parallel = settings.get_int("COMPOSE_PARALLEL_LIMIT")?;
        self.parallel = self.parallel.or(parallel);
        self.compatibility |= settings.get_bool("COMPOSE_COMPATIBILITY") == Some(true);
        self.settings = settings;
        Ok(())
    }

    /// Whether to remove orphan containers, by flag or by `COMPOSE_REMOVE_ORPHANS`.
    pub(crate) fn removes_orphans(&self, flag: Option<bool>) -> bool {
        flag.or(self.settings.get_bool("COMPOSE_REMOVE_ORPHANS")) == Some(true)
    }

    /// Whether the command was called as `docker compose`.
    pub(crate) fn as_docker(&self) -> bool {
        self.events.as_docker
    }

    /// Applies `--quiet-pull` and `--quiet-build`. In Compose, the first also silences builds.
    pub(crate) fn set_quiet(&mut self, pull: bool, build: bool) {
        self.events.quiet_pull = pull;
        self.events.quiet_build = build || (pull && self.as_docker());
    }

    /// As `docker`, rejects the first of the pairs of flags that were both given.
    pub(crate) fn check_conflicts(&self, pairs: &[(bool, &str, &str)]) -> Result<()> {
        match pairs.iter().find(|(both, ..)| *both && self.as_docker()) {
            Some((_, one, other)) => Err(Error::invalid(format!(
                "{one} and {other} are incompatible: remove one of them"
            ))),
            None => Ok(()),
        }
    }

    /// Maximum number of concurrent operations.
    pub(crate) fn parallelism(&self) -> usize {
        self.parallel
            .and_then(|limit| usize::try_from(limit).ok())
            .filter(|limit| *limit > 0)
            .map_or(converge::MAX_CONCURRENCY, |limit| {
                limit.min(converge::MAX_CONCURRENCY)
            })
    }

    /// How the project's plans are executed and displayed.
    pub(crate) fn run_options(&self) -> RunOptions {
        RunOptions {
            progress: self.progress,
            ansi: self.ansi,
            dry_run: self.dry_run,
            parallel: self.parallelism(),
            events: self.events,
        }
    }

    /// The target selected by `--cluster` or `--no-cluster`.
    pub(crate) fn location(&self) -> Option<Location> {
        self.cluster
            .then_some(Location::Cluster)
            .or(self.no_cluster.then_some(Location::Host))
    }

    /// Opens `project` on its target: this host or the cluster.
    pub(crate) async fn open_target<'a>(
        &self,
        session: &'a Session,
        project: &'a Project,
    ) -> Result<ProjectContext<'a>> {
        select::open(session, self.run_options(), project, self.location()).await
    }

    /// Like [`Self::open_target`], for a command that changes the project.
    pub(crate) async fn open_for_change<'a>(
        &self,
        session: &'a Session,
        project: &'a Project,
    ) -> Result<ProjectContext<'a>> {
        let context = self.open_for_release(session, project).await?;
        check_selected(&context).await.map(|()| context)
    }

    /// Like [`Self::open_target`], for a command that enters a container.
    pub(crate) async fn open_for_access<'a>(
        &self,
        session: &'a Session,
        project: &'a Project,
    ) -> Result<ProjectContext<'a>> {
        let context = self.open_target(session, project).await?;
        check_selected(&context).await.map(|()| context)
    }

    /// Like [`Self::open_for_change`], for a command that may give the project another environment.
    pub(crate) async fn open_for_release<'a>(
        &self,
        session: &'a Session,
        project: &'a Project,
    ) -> Result<ProjectContext<'a>> {
        if !matches!(self.progress, Mode::Quiet | Mode::Json) && session.client().await?.is_remote()
        {
            out::note(&orc_terminal::escape::line(&format!(
                "Project {} on {}",
                project.name,
                session.address()?
            )));
        }
        self.open_target(session, project).await
    }

    /// Opens `project` on this host, for commands that only use the daemon's images.
    pub(crate) async fn open_host_target<'a>(
        &self,
        session: &'a Session,
        project: &'a Project,
    ) -> Result<ProjectContext<'a>> {
        select::open_at(session, self.run_options(), project, Location::Host).await
    }

    /// Loads the project and prints the warnings about its files.
    pub(crate) fn load(&self, services: &[String]) -> Result<Project> {
        let project = self.accept(self.with_keys(self.load_options(services)?, load::load)?);
        consent::check_programs(&self.daemon, &project)?;
        Ok(project)
    }

    /// Like [`Self::load`], for a command that can do without the values of encrypted files.
    fn load_without_keys(&self, services: &[String]) -> Result<Project> {
        let mut options = self.load_options(services)?;
        options.allow_encrypted = true;
        let mut loaded = load::load(&options)?;
        if loaded.project.needs_sops_consent {
            match self.stored_consent(loaded.project.clone()) {
                Ok(sources) => {
                    options.sops_consent = sources;
                    loaded = load::load(&options)?;
                }
                // This fails if the name may be encrypted.
                Err(_) => loaded.project.name = load::project_name(&options)?,
            }
        }
        let project = self.accept(loaded);
        consent::check_programs(&self.daemon, &project)?;
        Ok(project)
    }

    fn accept(&self, mut loaded: Loaded) -> Project {
        out::warnings(&loaded.warnings);
        loaded.project.as_docker = self.as_docker();
        loaded.project
    }

    /// Returns [`LoadOptions::sops_consent`] if the user has confirmed the project before.
    fn stored_consent(&self, mut project: Project) -> Result<Vec<String>> {
        project.remote.programs.push("sops".to_owned());
        consent::check_programs(&self.daemon, &project)?;
        Ok(project.remote.sources)
    }

    /// Calls `read` again if a remote project needs the user's SOPS keys, and has been granted them.
    pub(crate) fn with_keys<T>(
        &self,
        mut options: LoadOptions,
        read: impl Fn(&LoadOptions) -> Result<T>,
    ) -> Result<T> {
        read(&options).or_else(|error| {
            options.sops_consent = self.stored_consent(key_request(&options, error)?)?;
            read(&options)
        })
    }

    /// Loads the project for a command that creates resources. Remote content may need the user's consent,
    /// which `yes` gives.
    pub(crate) async fn load_with_consent(
        &self,
        session: &Session,
        services: &[String],
        yes: bool,
    ) -> Result<Project> {
        if self.dry_run {
            return self.load(services);
        }
        let mut options = self.load_options(services)?;
        let ignored_files = self.creates_copy.then(|| Copied::from_main(&options));
        let ignored_files = ignored_files.transpose()?.unwrap_or_default();
        let mut project = self.accept(match load::load(&options) {
            Ok(loaded) => loaded,
            Err(error) => {
                let request = key_request(&options, error)?;
                consent::confirm(&session.endpoint, &request, yes).await?;
                options.sops_consent = request.remote.sources;
                load::load(&options)?
            }
        });
        consent::confirm(&session.endpoint, &project, yes).await?;
        if establish(session, &project, yes).await? {
            project = load::load(&options)?.project;
            project.as_docker = self.as_docker();
        }
        ignored_files.keep();
        Ok(project)
    }

    /// Loads the project. If its files are missing but its name was given, returns a project with only that
    /// name.
    pub(crate) fn load_or_name(&self, services: &[String]) -> Result<Project> {
        match self.load_without_keys(services) {
            Err(error) if error.kind() == Kind::NotFound && self.is_selected_by_name() => {
                Ok(self.named(load::project_name(&self.load_options(services)?)?))
            }
            other => other,
        }
    }

    /// A project that is known only by its name.
    fn named(&self, name: String) -> Project {
        let mut project = Project::default();
        (project.name, project.as_docker) = (name, self.as_docker());
        project
    }

    /// The project of files that may be broken, with only its name, and whether that is certain.
    async fn outline(session: &Session, options: &LoadOptions) -> Result<Option<(Project, bool)>> {
        let Ok((mut project, mut is_certain)) = load::outline(options) else {
            return Ok(None);
        };
        let files = std::mem::take(&mut project.files);
        if !is_certain {
            let stored = session
                .projects()
                .await?
                .record(&project.name, Location::Host)
                .await?;
            is_certain = stored
                .revisions
                .last()
                .is_some_and(|latest| latest.files == files);
        }
        Ok(Some((project, is_certain)))
    }

    /// Tells the daemon that `up` has failed on its files, so that `up || rollback` does not undo a good release.
    pub(crate) async fn record_rejection(&self, session: &Session) -> Result<()> {
        // The copy may not have its name yet.
        if self.creates_copy {
            return Ok(());
        }
        let mut options = self.base_load_options(&[])?;
        // A rollback after it cannot have these flags either.
        if load::outline(&options).is_err() {
            (options.env_files, options.env_name) = Default::default();
            options
                .files
                .retain(|file| options.working_dir.join(file).exists());
        }
        if !self.dry_run
            && !self.as_docker()
            && let Some((project, true)) = Self::outline(session, &options).await?
        {
            let options = RunOptions {
                progress: Mode::Quiet,
                ..self.run_options()
            };
            select::open(session, options, &project, None)
                .await?
                .submit(Change::Reject)
                .await?;
        }
        Ok(())
    }

    /// Like [`Self::load_or_name`], for a command that needs only the record, so the files may be broken.
    pub(crate) async fn load_or_record(&self, session: &Session) -> Result<Project> {
        self.or_record(session, self.load_or_name(&[])).await
    }

    /// The project whose services a container command can name.
    pub(crate) async fn load_running(&self, session: &Session) -> Result<Project> {
        self.or_running(session, self.load_or_name(&[])).await
    }

    /// For a command that shows or enters containers. Except as `docker`, the files of `loaded` may be broken.
    pub(crate) async fn or_running(
        &self,
        session: &Session,
        loaded: Result<Project>,
    ) -> Result<Project> {
        if session.endpoint.client.as_docker {
            return loaded;
        }
        self.or_record(session, loaded).await
    }

    async fn or_record(&self, session: &Session, loaded: Result<Project>) -> Result<Project> {
        let error = match loaded {
            Err(error) => error,
            loaded => return loaded,
        };
        let project = match Self::outline(session, &self.base_load_options(&[])?).await? {
            Some((project, true)) => project,
            Some(_) => return Err(error.within("cannot tell the project's name without `-p`")),
            None => return Err(error),
        };
        warn_once(&format!(
            "using only the record of project {}, because its files do not load: {error}",
            project.name
        ));
        Ok(project)
    }

    /// Loads the project for commands on existing containers. `-p` without `-f` selects all containers with
    /// that project name; a file that is found only adds hooks and providers, and need not be valid.
    pub(crate) fn load_existing(&self, services: &[String]) -> Result<Project> {
        let by_name =
            self.project_name.is_some() && self.file.is_empty() && self.env_name.is_none();
        if !by_name {
            let variable = variable(PROJECT_NAME);
            let variable = variable.as_deref().or(self.settings.get(PROJECT_NAME));
            let name = variable.map(|name| self.project_name.as_deref().unwrap_or(name));
            return self.or_named(self.load_or_name(services), name);
        }
        let mut project = match self
            .load_without_keys(services)
            .or_else(|_| self.load_without_keys(&[]))
        {
            Ok(project) => project,
            Err(_) => match load::project_name(&self.load_options(&[])?) {
                Ok(name) => self.named(name),
                Err(error) => self.or_named(Err(error), self.project_name.as_deref())?,
            },
        };
        project.files.clear();
        Ok(project)
    }

    /// [`Self::load_existing`] for the commands in which Compose reads no file if the name is given.
    pub(crate) fn load_for_name(&self) -> Result<Project> {
        self.or_named(self.load_existing(&[]), self.project_name.as_deref())
    }

    /// As `docker`, continues with only the `name` if the project does not load.
    fn or_named(&self, loaded: Result<Project>, name: Option<&str>) -> Result<Project> {
        match (loaded, name) {
            (Err(error), Some(name)) if self.as_docker() && !name.is_empty() => {
                let name = name.to_lowercase();
                out::warning(&format!("using only the name of project {name}: {error}"));
                Ok(self.named(name))
            }
            (loaded, _) => loaded,
        }
    }

    fn is_selected_by_name(&self) -> bool {
        let set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let named = self.project_name.is_some() || set(PROJECT_NAME);
        named && self.file.is_empty() && self.env_name.is_none() && !set("COMPOSE_FILE")
    }

    fn stdin(&self) -> Result<Option<String>> {
        if !self.file.iter().any(|file| file.as_os_str() == "-") {
            return Ok(None);
        }
        if self.is_group {
            return Err(Error::invalid(
                "a context group cannot read standard input: use a file",
            ));
        }
        let bytes = input::read("-", MAX_FILE_BYTES)?;
        orc_base::text::decode("standard input", &bytes).map(Some)
    }
}

/// If `error` is the lack of consent to decrypt remote files, returns the project as far as it is known without them.
fn key_request(options: &LoadOptions, error: Error) -> Result<Project> {
    if error.kind() != Kind::Denied {
        return Err(error);
    }
    let project = load::load(&LoadOptions {
        allow_encrypted: true,
        ..options.clone()
    })?
    .project;
    project.needs_sops_consent.then_some(project).ok_or(error)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        project: ProjectFlags,
    }

    fn parse_with_settings(line: &str, pairs: &[(&str, &str)]) -> ProjectFlags {
        let args = std::iter::once("x").chain(line.split_whitespace());
        let mut flags = TestCli::parse_from(args).project;
        flags
            .apply_settings(Settings::from(pairs))
            .expect("apply the settings");
        flags
    }

    #[test]
    fn flags_override_the_env_file() {
        let variables = [
            ("COMPOSE_PROGRESS", "plain"),
            ("COMPOSE_ANSI", "never"),
            ("COMPOSE_PARALLEL_LIMIT", "3"),
            ("COMPOSE_COMPATIBILITY", "1"),
            ("COMPOSE_REMOVE_ORPHANS", "true"),
        ];
        let flags = parse_with_settings("", &variables);
        assert_eq!((flags.progress, flags.ansi), (Mode::Plain, Ansi::Never));
        assert_eq!(flags.parallelism(), 3);
        assert!(flags.compatibility && flags.removes_orphans(None));
        assert!(!flags.removes_orphans(Some(false)));
        let flags = parse_with_settings("--progress auto --ansi auto --parallel 2", &variables);
        assert_eq!((flags.progress, flags.ansi), (Mode::Auto, Ansi::Auto));
        assert_eq!(flags.parallelism(), 2);
        let flags = parse_with_settings("", &[]);
        assert_eq!((flags.progress, flags.ansi), (Mode::Auto, Ansi::Auto));
        assert_eq!(flags.parallelism(), converge::MAX_CONCURRENCY);
        assert!(!flags.compatibility && !flags.removes_orphans(None));
        assert!(flags.removes_orphans(Some(true)));
    }
}
