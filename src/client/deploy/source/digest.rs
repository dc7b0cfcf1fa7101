//! Tells whether a commit changes anything for a project.

use std::path::{Path, PathBuf};

use orc_archive::project::Source;
use orc_base::{Result, fs, os};
use orc_compose::model::Project;
use orc_compose::output::render::{self, Format};
use orc_dockerfile::syntax::ignore::Ignore;
use orc_notation::digest::Digest;

use crate::source::checkout::Checkout;

/// Covers the project's definition and all files that it uses, and nothing else in the repository.
pub(super) fn of(checkout: &Checkout<'_>, project: &Project) -> Result<String> {
    let mut text = render::render(project, Format::Yaml, &[], true)?
        .replace(&os::to_slash(&checkout.root), "");
    // The names of the volumes for its paths depend on it.
    text += &os::to_slash(&project.working_dir).replace(&os::to_slash(&checkout.root), "");
    // Secrets and S3 credentials come from variables.
    text += &format!("{:?}{:?}", project.environment, project.selected);
    let resolve = |path: &Path| {
        checkout
            .check_file(path)
            .ok()
            .and(os::canonicalize(path).ok())
    };
    let mut paths = project.relative_binds.clone();
    paths
        .extend(orc_compose::record::backup::settings(project)?.map(|backup| backup.password_file));
    let sources = project.secrets.values().chain(project.configs.values());
    paths.extend(sources.filter_map(|source| source.file.clone()));
    for service in project.services.values().chain(project.disabled.values()) {
        text += &service.inputs_digest;
        let Some(build) = &service.build else {
            continue;
        };
        paths.extend(build.additional_contexts.values().map(PathBuf::from));
        paths.extend(build.dockerfile_path());
        if let Some(context) = build
            .context
            .as_ref()
            .and_then(|path| resolve(path.as_ref()))
        {
            let own = build
                .dockerfile_path()
                .map(|path| path.with_added_extension("dockerignore"));
            let candidates = own.into_iter().chain([context.join(".dockerignore")]);
            let file = candidates.filter_map(|path| resolve(&path)).next();
            // The build reports a file that is invalid.
            let bytes = file
                .and_then(|path| std::fs::read(path).ok())
                .unwrap_or_default();
            let patterns = orc_base::text::decode_lossy(&bytes);
            text += &patterns;
            text += &build_context(&context, &Ignore::parse(&patterns).unwrap_or_default())?;
        }
    }
    for path in paths.iter().filter_map(|path| resolve(path)) {
        text += &fingerprint(path)?;
    }
    Ok(Digest::of(text.as_bytes()).hex().to_owned())
}

pub(super) fn fingerprint(path: PathBuf) -> Result<String> {
    Source {
        path,
        ..Source::default()
    }
    .fingerprint()
}

fn build_context(root: &Path, ignore: &Ignore) -> Result<String> {
    let (mut text, mut pending) = (String::new(), vec![root.to_owned()]);
    while let Some(path) = pending.pop() {
        let name = os::to_slash(path.strip_prefix(root).unwrap_or(&path));
        let is_included = !ignore.excludes(&name);
        let content = match path.read_link() {
            Ok(target) => os::to_slash(target),
            Err(_) if path.is_dir() => {
                if is_included || ignore.may_contain_included(&name) {
                    pending.extend(std::collections::BTreeSet::from_iter(fs::list(&path)?));
                }
                "/".to_owned()
            }
            Err(_) if is_included => fingerprint(path)?,
            Err(_) => continue,
        };
        text.extend(is_included.then(|| format!("{name:?}{content:?}")));
    }
    Ok(text)
}
