//! The files of one commit, and the project that they define.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use orc_base::{Context, Error, Kind, Result, fs, os};
use orc_compose::grants::{self, Surroundings};
use orc_compose::load::files::{self, Files, LocalFiles, PathKind};
use orc_compose::load::{self, LoadOptions, Loaded};
use orc_compose::model::{Severity, Subject};
use orc_compose::record::Location;
use orc_compose::stack::objects::stack_of;
use orc_compose::state::labels;
use orc_docker_api::sources::{CHECKOUT_DIR, Job};
use orc_notation::git::Repository;

use crate::context::ProjectContext;

pub struct Checkout<'a> {
    pub job: &'a Job,
    pub repository: Repository,
    /// The parent of `tree`, so that a project can keep data in `../files`.
    pub(super) root: PathBuf,
    /// Named as by `git clone`, which gives the project its default name.
    pub tree: PathBuf,
}

/// The loader reads through this, so `include`, `extends` and `env_file` cannot leave the checkout.
impl Files for Checkout<'_> {
    fn read(&self, path: &Path) -> Result<String> {
        self.check_file(path)?;
        LocalFiles.read(path)
    }

    /// What it refuses is among the missing grants.
    fn read_regular(&self, path: &Path) -> Option<Vec<u8>> {
        self.check_file(path).ok()?;
        LocalFiles.read_regular(path)
    }

    fn stat(&self, path: &Path) -> PathKind {
        LocalFiles.stat(path)
    }

    fn canonical(&self, path: &Path) -> PathBuf {
        LocalFiles.canonical(path)
    }
}

/// The files of a revision, which were checked with its commit and are the daemon's now.
pub(super) struct DeployedFiles;

impl Files for DeployedFiles {
    fn read(&self, path: &Path) -> Result<String> {
        Err(Error::not_found(format!(
            "a revision has no {}",
            path.display()
        )))
    }

    fn stat(&self, _: &Path) -> PathKind {
        PathKind::Directory
    }
}

/// The flags that give these grants, for a shell.
pub fn allow_flags<'g>(grants: impl IntoIterator<Item = &'g String>) -> String {
    let flags = grants.into_iter().map(|grant| {
        if grant
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "=/:._-,@".contains(c))
        {
            format!("--allow {grant}")
        } else {
            format!("--allow '{}'", grant.replace('\'', r"'\''"))
        }
    });
    Vec::from_iter(flags).join(" ")
}

fn uncommitted(problem: &str) -> Error {
    Error::not_found(format!(
        "{problem}: commit the file, or pass it to `orc source add` with `--with-file`"
    ))
}

impl<'a> Checkout<'a> {
    pub fn new(job: &'a Job) -> Result<Self> {
        let repository: Repository = job.source.settings.repository.parse()?;
        let mut names = repository
            .url
            .rsplit(['/', ':'])
            .map(|name| name.trim_end_matches(".git"));
        let root = os::canonicalize(&job.directory)?.join(CHECKOUT_DIR);
        let tree = root.join(
            names
                .find(|name| !["", ".", ".."].contains(name))
                .unwrap_or("project"),
        );
        Ok(Self {
            job,
            repository,
            root,
            tree,
        })
    }

    fn is_granted(&self, grant: &str) -> bool {
        self.job.source.settings.grants.contains(grant)
    }

    pub(super) fn check_file(&self, path: &Path) -> Result<()> {
        match grants::for_file(&LocalFiles, &self.root, path)
            .filter(|grant| !self.is_granted(grant))
        {
            Some(grant) => Err(Error::denied(format!(
                "a file outside the repository needs `{}`",
                allow_flags([&grant])
            ))),
            None => Ok(()),
        }
    }

    /// Fails for a repository on another host, unless that is granted.
    pub(super) fn allowed(&self, other: Repository) -> Result<Repository> {
        let grant = format!("git={}", other.host());
        if other.host() == self.repository.host() || self.is_granted(&grant) {
            return Ok(other);
        }
        Err(Error::denied(format!(
            "another host needs `{}`",
            allow_flags([&grant])
        )))
    }

    /// Makes room for another commit.
    pub fn clear(&self) -> Result<()> {
        fs::remove_dir_all(&self.root)?;
        fs::create_dir_all(&self.tree, 0o755)
    }

    fn add_file(&self, path: &Path, base64: &str) -> Result<()> {
        let parent = path
            .parent()
            .filter(|parent| grants::for_file(&LocalFiles, &self.root, parent).is_none());
        fs::create_dir_all(
            parent.ok_or_else(|| Error::denied("it leads out of the repository"))?,
            0o755,
        )?;
        // It may be a symbolic link.
        fs::remove_file(path)?;
        let content = BASE64_STANDARD
            .decode(base64)
            .map_err(|error| Error::invalid(error.to_string()))?;
        Ok(std::fs::write(path, content)?)
    }

    /// Loads the project as `orc up` in its directory would, but with only the source's variables.
    pub fn load(&self, commit: &str) -> Result<Loaded> {
        let Job {
            source, secrets, ..
        } = self.job;
        let path = self.repository.path.as_deref().unwrap_or_default();
        let mut directory = files::join(&self.tree, path);
        if !directory.exists() || grants::for_file(&LocalFiles, &self.tree, &directory).is_some() {
            return Err(Error::not_found(format!(
                "`{path}` is not in the repository"
            )));
        }
        let mut named = Vec::from_iter(source.settings.files.iter().map(PathBuf::from));
        if directory.is_file() {
            named.insert(0, directory.clone());
            directory.pop();
        }
        for (path, content) in &secrets.files {
            self.add_file(&files::join(&directory, path), content)
                .context(|| format!("add the file {path}"))?;
        }
        // This makes `${PWD}/data` a relative path, whose data outlives the checkout.
        let mut environment = BTreeMap::from([("PWD".to_owned(), ".".to_owned())]);
        environment.extend(os::home().map(|home| ("HOME".to_owned(), os::to_slash(home))));
        environment.extend(secrets.variables.clone());
        let options = LoadOptions {
            files: named,
            project_name: Some(source.project.clone()).filter(|name| !name.is_empty()),
            env_name: source.settings.env_name.clone(),
            active_profiles: source.settings.profiles.clone(),
            env_files: source
                .settings
                .env_files
                .iter()
                .map(PathBuf::from)
                .collect(),
            environment,
            working_dir: directory,
            defer_checks: true,
            ..LoadOptions::default()
        };
        let mut loaded = load::load_from(&options, self).map_err(|error| match error.kind() {
            Kind::NotFound => uncommitted(&error.to_string()),
            _ => error,
        })?;
        let project = &mut loaded.project;
        let tree = format!("{}/", os::to_slash(&self.tree));
        let missing = project.findings.iter().find(|finding| {
            finding.severity == Severity::Missing
                && finding.text.contains(&format!(".file: file {tree}"))
                && matches!(&finding.subject, Subject::Service(name) if project.services.contains_key(name))
        });
        if let Some(finding) = missing {
            let problem = finding.text.lines().next().unwrap_or_default();
            return Err(uncommitted(&problem.replace(&tree, "")));
        }
        // The search for a Compose file goes upwards, where another project may be.
        let is_above = project.working_dir != options.working_dir
            && options.working_dir.starts_with(&project.working_dir);
        if project.services.is_empty() || is_above && options.files.is_empty() {
            return Err(Error::not_found(format!(
                "`/{path}` of the repository has no Compose file with a service"
            )));
        }
        project.commit = Some(commit.to_owned());
        let services = project
            .services
            .values_mut()
            .chain(project.disabled.values_mut());
        for build in services.filter_map(|service| service.build.as_mut()) {
            build.denies_downloads = !self.is_granted(grants::DOWNLOADS);
        }
        Ok(loaded)
    }

    pub(super) async fn missing_grants(
        &self,
        context: &ProjectContext<'_>,
        files: &dyn Files,
    ) -> Result<BTreeSet<String>> {
        let observed = &context.observe().await?;
        // A revision has the paths of the checkout that deployed it, which may be another manager's.
        let mut roots = context.project.working_dir.ancestors();
        let around = Surroundings {
            root: roots
                .find(|root| root.ends_with(CHECKOUT_DIR))
                .unwrap_or(&self.root),
            files,
            observed,
            data: &context.survey().await?.0,
            owners: &owners(context).await?,
        };
        let mut needed = grants::needed(context.project, &around)?;
        needed.retain(|grant| !self.is_granted(grant));
        Ok(needed)
    }
}

/// See [`Surroundings::owners`].
async fn owners(context: &ProjectContext<'_>) -> Result<BTreeMap<String, String>> {
    let owner = |all: &BTreeMap<String, String>| {
        all.get(labels::PROJECT)
            .cloned()
            .or(stack_of(all).map(str::to_owned))
    };
    let mut all = BTreeMap::new();
    let mut add = |kind, name: &str, owner: Option<String>| {
        all.extend(owner.map(|owner| (format!("{kind}={name}"), owner)));
    };
    let mut networks = context.host.list_networks().await?;
    for volume in context.host.list_known_volumes().await? {
        add("volume", &volume.name, owner(&volume.labels));
    }
    if context.location == Location::Cluster
        && orc_compose::state::target::is_manager(&*context.connection.membership().await?).await?
    {
        networks.extend(context.services().await?.list_networks().await?);
        for copy in context
            .connection
            .membership()
            .await?
            .volume_copies()
            .await?
        {
            add(
                "volume",
                &copy.name,
                Some(copy.project).filter(|name| !name.is_empty()),
            );
        }
    }
    for network in networks {
        add("network", &network.spec.name, owner(&network.spec.labels));
    }
    Ok(all)
}
