//! Fills a copy with a snapshot of the main checkout's data, as a clone into an environment does.

use std::path::{Path, PathBuf};

use orc_base::{Error, Kind, Result};
use orc_compose::load::files::join;
use orc_compose::load::{self, LoadOptions};
use orc_compose::model::{Project, Severity, Subject};
use orc_compose::worktree::WorktreeCopy;
use orc_host::backup::{Origin, Scope};
use orc_host::volume::snapshot::FREEZE_TIMEOUT;
use orc_terminal::{escape, out};

use crate::backup::environment;
use crate::backup::restore::Restore;
use crate::backup::session::Session;
use crate::context::ProjectContext;
use crate::protection::settings::deployed_scope;
use crate::select;
use crate::worktree::repository::{in_main, main_root};
use crate::worktree::settings::shared_data;

/// Leaves the copy without containers. `options` are those that loaded it.
pub async fn copy_from_main(context: &ProjectContext<'_>, options: LoadOptions) -> Result<()> {
    let (own, connection) = (context.project, context.connection);
    let copy = own.worktree.as_ref().ok_or_else(|| {
        Error::invalid("`--copy-data` fills the copy of a worktree: add `--worktree`")
    })?;
    // The restore would refuse too, but only after the snapshot.
    if let Some(container) = context.containers(&[]).await?.first() {
        return Err(Error::conflict(format!(
            "`--copy-data` fills only a new copy, and project {} has container {}: run `orc down -v` first",
            own.name, container.name
        )));
    }
    let original = original(copy, options);
    let no_data = || {
        Error::not_found(format!(
            "project {} has no data to copy: start it in the main checkout, or leave out `--copy-data`",
            original.name
        ))
    };
    let source = select::open(connection, context.options, &original, None).await?;
    if source.record_or_empty().await?.revisions.is_empty()
        && source.containers(&[]).await?.is_empty()
    {
        return Err(no_data());
    }
    if context.options.dry_run {
        return Ok(());
    }
    let scope = deployed_scope(&source).await?;
    let code = code(&scope, own);
    if !code.is_empty() {
        let text = format!("Not copying the code in {}", code.join(", "));
        out::note(&escape::line(&text));
    }
    let origin = Origin::Live {
        scope,
        left_out: code.into_iter().chain(shared_data(own, copy)).collect(),
        freeze_timeout: FREEZE_TIMEOUT,
        host_paths: true,
    };
    let mut snapshot = Session::open(connection.backups().await?, origin, None).await?;
    environment::rewrite(&mut snapshot, own).map_err(|error| match error.kind() {
        Kind::NotFound => no_data(),
        _ => error,
    })?;
    let restore = Restore {
        start: false,
        ..Restore::into_environment(own, Some(context.location), context.options)
    };
    restore.run(connection, &snapshot).await
}

/// Takes back what the loader has found about mounted files that exist after [`copy_from_main`].
pub fn forget_missing_files(project: &mut Project) {
    let is_complete = |name: &str| {
        let mounts = project
            .services
            .get(name)
            .into_iter()
            .flat_map(|service| &service.volumes);
        let mut sources = mounts
            .filter(|mount| mount.kind == "bind")
            .flat_map(|mount| &mount.source);
        sources.all(|source| Path::new(source).exists() || Path::new(source).extension().is_none())
    };
    project.findings.retain(|finding| match &finding.subject {
        Subject::Service(name) => {
            finding.severity != Severity::MissingAtStart || !is_complete(name)
        }
        _ => true,
    });
}

/// The writable directories of the original that are not data in `own`. Those of data below them are still copied.
fn code(scope: &Scope, own: &Project) -> Vec<String> {
    let Scope::Project(original) = scope else {
        return Vec::new();
    };
    let is_code = |relative: &String| {
        let path = join(&own.working_dir, relative);
        path.is_dir() && !environment::is_data(own, &path)
    };
    let paths = original.paths.iter().filter(|(_, path)| path.writable);
    paths
        .map(|(relative, _)| relative.clone())
        .filter(is_code)
        .collect()
}

/// The project that the same command would select in the main checkout, whose files may be broken or differ.
fn original(copy: &WorktreeCopy, mut options: LoadOptions) -> Project {
    let mut named = Project::default();
    named.name.clone_from(&copy.original);
    let Some(main) = main_root(&copy.checkout) else {
        return named;
    };
    let moved = |path: &Path| {
        if path.is_absolute() {
            in_main(&copy.checkout, &main, path)
        } else {
            path.to_owned()
        }
    };
    let paths = options.files.iter_mut().chain(&mut options.env_files);
    let paths = paths.chain(&mut options.project_directory);
    paths.for_each(|path: &mut PathBuf| *path = moved(path));
    options.working_dir = moved(&options.working_dir);
    let directory = options.working_dir.display().to_string();
    options.environment.insert("PWD".to_owned(), directory);
    if let Some(name) = &mut options.project_name {
        name.clone_from(&copy.original);
    }
    if let Some(lookup) = &mut options.worktree {
        lookup.creates = false;
    }
    let loaded = load::load(&options).map(|loaded| loaded.project);
    loaded.unwrap_or_else(|_| {
        if let Ok((outline, true)) = load::outline(&options) {
            named.name = outline.name;
        }
        named
    })
}
