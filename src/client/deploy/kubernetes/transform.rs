//! Runs Compose Bridge transformations: images that convert a project to another format.
//!
//! A transformation reads the resolved project, including the contents of its configs and secrets, from
//! `/in/compose.yaml`, optionally reads templates from `/templates`, and writes its output to `/out`. It runs
//! as an ordinary container with the calling user's ID. The input file contains secrets, so it is in a
//! directory that only that user can read, and is removed afterwards.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_base::{Context, Error, Result, os};
use orc_commands::copy::CopyOptions;
use orc_commands::exit::{OK, Outcome};
use orc_commands::stdio::StdioOptions;
use orc_commands::{attach, container};
use orc_compose::model::Project;
use orc_compose::output::render::{Format, document, render};
use orc_compose::plan::PullPolicy;
use orc_compose::stack::contents::Contents;
use orc_host::Host;
use orc_host::container::{ContainerSpec, Content, Mount, Submounts};
use orc_host::image::Image;
use orc_notation::flags::copy::Location;
use orc_terminal::out;
use serde_json::{Value, json};

use crate::connection::Connection;
use crate::containers::one_off::slug;

/// Docker compose's label that marks a transformation image, and its value.
const LABEL: (&str, &str) = ("com.docker.compose.bridge", "transformation");
/// The templates directory inside a transformation image.
const TEMPLATES_DIR: &str = "/templates";
/// The Dockerfile of a new custom transformation.
const DOCKERFILE: &str = "FROM docker/compose-bridge-transformer
LABEL com.docker.compose.bridge=transformation
COPY templates /templates
";
/// Docker's own transformation, on Docker Hub.
const DEFAULT_IMAGE: &str = "docker/compose-bridge-kubernetes";

/// The host directories that a transformation uses.
pub struct Directories<'a> {
    pub output: &'a Path,
    /// Custom templates that replace the image's.
    pub templates: Option<&'a Path>,
}

/// The transformation images on this host.
pub async fn list(connection: &dyn Connection) -> Result<Vec<Image>> {
    let mut images = connection.host().await?.list_images().await?;
    let (key, value) = LABEL;
    images.retain(|image| {
        image
            .config
            .labels
            .get(key)
            .is_some_and(|actual| actual == value)
    });
    Ok(images)
}

/// Runs the images in order. Stops at the first one that fails, and returns its exit code.
pub async fn run_all(
    connection: &dyn Connection,
    project: &Project,
    contents: &Contents,
    images: &[String],
    directories: &Directories<'_>,
) -> Outcome {
    let host = connection.host().await?;
    let input = InputDir::create(&document(&resolved_project(project, contents)?)?)?;
    std::fs::create_dir_all(directories.output)
        .context(|| format!("create {}", directories.output.display()))?;
    let mut mounts = vec![
        bind(&input.0, "/in", true)?,
        bind(directories.output, "/out", false)?,
    ];
    if let Some(templates) = directories.templates {
        mounts.push(bind(templates, TEMPLATES_DIR, true)?);
    }
    for image in images {
        let code = run_one(&host, image, &mounts).await?;
        if code != OK {
            return Ok(code);
        }
    }
    Ok(OK)
}

async fn run_one(host: &Arc<dyn Host>, image: &str, mounts: &[Mount]) -> Outcome {
    let spec = ContainerSpec {
        image: image.to_owned(),
        env: vec!["LICENSE_AGREEMENT=true".into()],
        user: Some(os::effective_ids().0.to_string()),
        mounts: mounts.to_vec(),
        auto_remove: true,
        ..ContainerSpec::default()
    };
    let id = container::create(&**host, None, &spec, PullPolicy::Missing, false).await?;
    attach::start_attached(Arc::clone(host), &id, &spec, StdioOptions::new(&spec)).await
}

fn bind(source: &Path, target: &str, read_only: bool) -> Result<Mount> {
    let source = std::path::absolute(source).context(|| format!("resolve {}", source.display()))?;
    Ok(Mount::Bind {
        source: os::daemon_path(source),
        target: target.to_owned(),
        read_only,
        propagation: None,
        create_source: false,
        submounts: Submounts::Follow,
    })
}

/// The temporary directory that is mounted at `/in`. Removed on drop.
struct InputDir(PathBuf);

impl InputDir {
    fn create(text: &str) -> Result<Self> {
        let directory = std::env::temp_dir().join(format!("orc-bridge-{}", slug()));
        os::directory_builder(0o700)
            .create(&directory)
            .context(|| format!("create {}", directory.display()))?;
        let input = Self(directory);
        std::fs::write(input.0.join("compose.yaml"), text)
            .context(|| format!("write to {}", input.0.display()))?;
        Ok(input)
    }
}

impl Drop for InputDir {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            tracing::warn!(%error, directory = %self.0.display(), "cannot remove the temporary directory");
        }
    }
}

/// The project with the contents of its configs and secrets, and each service's image name and exposed ports.
fn resolved_project(project: &Project, contents: &Contents) -> Result<Value> {
    let text = render(project, Format::Json, &[], false)?;
    let mut resolved: Value = serde_json::from_str(&text)
        .map_err(|error| Error::internal(format!("parse the rendered project: {error}")))?;
    // The output is not interpolated again, so `$$` must be unescaped.
    unescape_dollars(&mut resolved);
    for (section, contents) in [
        ("configs", &contents.configs),
        ("secrets", &contents.secrets),
    ] {
        inline(&mut resolved[section], contents);
    }
    for (name, service) in &project.services {
        let entry = &mut resolved["services"][name];
        if entry.is_null() || service.provider.is_some() {
            continue;
        }
        entry["image"] = service.image_name(&project.name).into();
        let mut ports: Vec<String> = service.expose.clone();
        for port in &service.ports {
            let target = port.target.to_string();
            if !ports.contains(&target) {
                ports.push(target);
            }
        }
        if !ports.is_empty() {
            entry["expose"] = json!(ports);
        }
    }
    Ok(resolved)
}

fn inline(section: &mut Value, contents: &BTreeMap<String, Content>) {
    for (key, content) in contents {
        if let Some(source) = section.get_mut(key).and_then(Value::as_object_mut) {
            source.remove("file");
            source.remove("environment");
            let text = String::from_utf8_lossy(&content.0).into_owned();
            source.insert("content".into(), text.into());
        }
    }
}

fn unescape_dollars(value: &mut Value) {
    match value {
        Value::String(text) => *text = text.replace("$$", "$"),
        Value::Array(items) => items.iter_mut().for_each(unescape_dollars),
        Value::Object(map) => map.values_mut().for_each(unescape_dollars),
        _ => {}
    }
}

/// Creates a custom transformation at `path`: a Dockerfile, and the templates of the image `from`.
pub async fn create(connection: &dyn Connection, from: Option<&str>, path: &Path) -> Outcome {
    if path.exists() {
        return Err(Error::conflict(format!(
            "{} already exists: choose another directory",
            path.display()
        ))
        .into());
    }
    let host = connection.host().await?;
    let spec = ContainerSpec {
        image: from.unwrap_or(DEFAULT_IMAGE).to_owned(),
        ..ContainerSpec::default()
    };
    let id = container::create(&*host, None, &spec, PullPolicy::Missing, false).await?;
    let copied = copy_templates(&*host, &id, path).await;
    let removed = container::force_remove(&*host, &id).await;
    copied?;
    removed?;
    out::line(&format!("Transformer created in {}", path.display()));
    Ok(OK)
}

async fn copy_templates(host: &dyn Host, container: &str, path: &Path) -> Result<()> {
    std::fs::create_dir_all(path).context(|| format!("create {}", path.display()))?;
    let from = Location::Container {
        name: container.to_owned(),
        path: TEMPLATES_DIR.to_owned(),
    };
    let to = Location::Local(path.join("templates").display().to_string());
    let options = CopyOptions {
        quiet: true,
        ..CopyOptions::default()
    };
    options.copy(host, from, to).await?;
    let dockerfile = path.join("Dockerfile");
    std::fs::write(&dockerfile, DOCKERFILE).context(|| format!("write {}", dockerfile.display()))
}
