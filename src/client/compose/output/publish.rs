//! Builds the document that `publish` pushes, and lists what it would disclose.
//!
//! The files are merged into one, with `extends` and `include` resolved. Variables and relative paths stay as
//! written, to be resolved by the consumer. Referenced files are not included, except for `env_file` contents
//! on request.

use std::collections::BTreeMap;

use orc_base::{Context, Error, Result};

use crate::lint;
use crate::lint::warning::Rule;
use crate::load::files::{self, Files, LocalFiles};
use crate::load::{LoadOptions, load_from};
use crate::model::Project;
use crate::output::pins::{self, ImageLocation};
use crate::output::render::{self, Format};
use crate::state::digest;
use crate::yaml::node::{Map, Node, Span, Value};

/// The content to publish.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Publication {
    /// The project as YAML.
    pub document: String,
    /// The contents of the `env_file`s, under the names that the document uses for them.
    pub env_files: BTreeMap<String, String>,
    /// Potentially sensitive data that every reader of the artifact will see, one sentence each.
    pub disclosures: Vec<String>,
}

/// Builds the publication. `images` replaces image references. Fails if consumers could not use the result: a
/// service's image exists only locally, or an `env_file` is not included.
pub fn publication(
    options: &LoadOptions,
    with_env: bool,
    images: &BTreeMap<ImageLocation, String>,
) -> Result<Publication> {
    publication_from(options, with_env, images, &LocalFiles)
}

/// Like [`publication`], but reads through `filesystem`.
pub fn publication_from(
    options: &LoadOptions,
    with_env: bool,
    images: &BTreeMap<ImageLocation, String>,
    filesystem: &dyn Files,
) -> Result<Publication> {
    let as_written = LoadOptions {
        active_profiles: vec!["*".into()],
        no_interpolate: true,
        no_normalize: true,
        no_path_resolution: true,
        no_env_resolution: true,
        // A bare name would otherwise get its value from `.env`, which may be encrypted.
        keep_unset: true,
        ..options.clone()
    };
    let mut project = load_from(&as_written, filesystem)?.project;
    check_publishable(&project, with_env)?;
    let mut disclosures = disclosures(&project, with_env);
    for warning in lint::lint_from(options, filesystem)? {
        if warning.rule == Rule::PlaintextSecret {
            disclosures.push(format!(
                "{}:{}: {}: {}",
                warning.file, warning.line, warning.path, warning.message
            ));
        }
    }
    let env_files = take_env_files(&mut project, filesystem)?;
    remove_default_name(&mut project);
    pins::set_images(&mut project, images);
    Ok(Publication {
        document: render::render(&project, Format::Yaml, &[], true)?,
        env_files,
        disclosures,
    })
}

/// Removes the name unless a file sets it, so that the consumer chooses one.
fn remove_default_name(project: &mut Project) {
    if let Some(top) = project.tree.map_mut()
        && top.get("name").is_some_and(|name| name.span.file.is_none())
    {
        top.remove("name");
    }
}

fn services(project: &Project) -> impl Iterator<Item = (&String, &Node)> {
    let map = project.tree.get("services").and_then(Node::map);
    map.into_iter()
        .flat_map(Map::iter)
        .map(|(name, entry)| (name, &entry.node))
}

/// Rejects a project that could not run elsewhere.
fn check_publishable(project: &Project, with_env: bool) -> Result<()> {
    for (name, service) in services(project) {
        if service.get("image").is_none() && service.get("build").is_some() {
            return Err(Error::invalid(format!(
                "service {name} has `build` but no `image`: set an image name that others can pull"
            )));
        }
        if service.get("env_file").is_some() && !with_env {
            return Err(Error::invalid(format!(
                "service {name} has an `env_file` that would not be published: use `--with-env` to include its content, or remove it"
            )));
        }
    }
    Ok(())
}

/// Lists the potentially sensitive content of the document.
fn disclosures(project: &Project, with_env: bool) -> Vec<String> {
    let mut disclosures = Vec::new();
    for (name, service) in services(project) {
        let environment = service.get("environment").and_then(Node::map);
        let literal: Vec<&str> = environment
            .into_iter()
            .flat_map(Map::iter)
            .filter(|(_, entry)| entry.node.text().is_some_and(|text| !text.contains("${")))
            .map(|(key, _)| key.as_str())
            .collect();
        if !literal.is_empty() && !with_env {
            disclosures.push(format!(
                "service {name}: values of environment variables ({})",
                literal.join(", ")
            ));
        }
        if service.get("env_file").is_some() {
            disclosures.push(format!("service {name}: content of its env_file"));
        }
        let mounts = service.get("volumes").and_then(Node::list);
        for mount in mounts.unwrap_or_default() {
            let is_bind = mount.get("type").and_then(Node::text) == Some("bind");
            if let Some(source) = mount.get("source").and_then(Node::text).filter(|_| is_bind) {
                disclosures.push(format!(
                    "service {name}: host path {source} (the path only, not its content)"
                ));
            }
        }
    }
    for section in ["configs", "secrets"] {
        let resources = project.tree.get(section).and_then(Node::map);
        for (name, entry) in resources.into_iter().flat_map(Map::iter) {
            if entry.node.get("content").is_some() {
                disclosures.push(format!("{section}.{name}: inline content"));
            }
        }
    }
    disclosures
}

/// Reads the `env_file`s and renames them in the document, since their local paths are meaningless elsewhere.
fn take_env_files(
    project: &mut Project,
    filesystem: &dyn Files,
) -> Result<BTreeMap<String, String>> {
    let directory = project.working_dir.clone();
    let mut contents = BTreeMap::new();
    let services = project
        .tree
        .map_mut()
        .and_then(|top| top.get_mut("services")?.map_mut());
    for (name, entry) in services.into_iter().flat_map(Map::iter_mut) {
        let list = entry.node.map_mut().and_then(|map| map.get_mut("env_file"));
        let Some(Value::List(items)) = list.map(|node| &mut node.value) else {
            continue;
        };
        for item in items {
            let path = item.get("path").and_then(Node::text).unwrap_or_default();
            let renamed = format!("{}.env", digest::sha256_hex(path));
            let optional = item
                .get("required")
                .is_some_and(|node| node.value == Value::Bool(false));
            match filesystem.read(&files::join(&directory, path)) {
                Err(_) if optional => {}
                result => {
                    let text = result.context(|| format!("service {name}: env_file"))?;
                    contents.insert(renamed.clone(), text);
                }
            }
            if let Some(map) = item.map_mut() {
                map.set("path", Node::new(renamed.as_str(), &Span::default()));
            }
        }
    }
    Ok(contents)
}
