//! Applies the exporters and cache backends of a build to its spec, and runs the exporters afterwards.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use futures_util::{StreamExt, TryStreamExt, future};
use orc_archive::linux::files;
use orc_base::error::excerpt;
use orc_base::{Context, Error, Result};
use orc_host::Host;
use orc_host::image::build::BuildSpec;
use orc_host::image::build_session::{BuildResult, BuildSession};
use orc_notation::reference::{self, Reference};
use tokio_util::io::ReaderStream;

use crate::client::Client;
use crate::progress::Progress;
use crate::proto::control::{Backend, CacheOptions};

const PIPE_BYTES: usize = 256 << 10;

/// The destination of a build result.
pub(crate) enum Exporter {
    /// The image store, and optionally registries.
    Image { names: Vec<String>, push: bool },
    /// Sent to the client as an archive that is valid in both the OCI and the Docker format.
    Archive { names: Vec<String> },
    /// The root file system, sent to the client as a directory or a tar archive. `split` selects a
    /// subdirectory per platform, which is the default if there are several.
    Files { tar: bool, split: Option<bool> },
}

pub(crate) struct FinishedBuild {
    pub(crate) client: std::sync::Arc<Client>,
    /// The ID of the image, if it was added to the store.
    pub(crate) image: Option<String>,
    pub(crate) result: Option<BuildResult>,
}

/// Go's `strconv.ParseBool`, except that an empty value is true.
fn bool_attr(backend: &Backend, key: &str) -> Result<Option<bool>> {
    let parse = |value: &String| match value.to_ascii_lowercase().as_str() {
        "" | "1" | "t" | "true" => Ok(true),
        "0" | "f" | "false" => Ok(false),
        other => Err(Error::invalid(format!(
            "invalid value `{}` for `{key}`: expected true or false",
            excerpt(other)
        ))),
    };
    backend.attrs.get(key).map(parse).transpose()
}

/// Parses the exporters, and makes `spec` produce what they need. Adds ignored options to `warnings`.
pub(crate) fn configure(
    backends: &[Backend],
    spec: &mut BuildSpec,
    warnings: &mut Vec<String>,
) -> Result<Vec<Exporter>> {
    let mut exporters = Vec::new();
    for backend in backends {
        let names = backend.attrs.get("name").into_iter();
        let names = names.flat_map(|list| list.split_terminator(','));
        let names: Vec<String> = names.map(String::from).collect();
        let exporter = match backend.kind.as_str() {
            "moby" | "image" => Exporter::Image {
                push: bool_attr(backend, "push")? == Some(true),
                names,
            },
            "oci" | "docker" if bool_attr(backend, "tar")? == Some(false) => {
                return Err(Error::unsupported(
                    "`tar=false` is not supported: export an archive and extract it",
                ));
            }
            "oci" | "docker" => {
                if names.is_empty() && spec.platform.iter().any(|list| list.contains(',')) {
                    return Err(Error::invalid(
                        "cannot export a multi-platform image without a tag: use `--tag`",
                    ));
                }
                Exporter::Archive { names }
            }
            "local" | "tar" => Exporter::Files {
                tar: backend.kind == "tar",
                split: bool_attr(backend, "platform-split")?,
            },
            other => {
                return Err(Error::unsupported(format!(
                    "exporter `{}` is not supported: use image, local, tar, oci or docker",
                    excerpt(other)
                )));
            }
        };
        if bool_attr(backend, "push-by-digest")? == Some(true) {
            return Err(Error::unsupported("`push-by-digest` is not supported"));
        }
        if let Exporter::Image { names, .. } | Exporter::Archive { names } = &exporter {
            spec.tags.retain(|tag| !names.contains(tag));
            spec.tags.extend(names.iter().cloned());
        }
        if let Some(compression) = backend.attrs.get("compression") {
            spec.compression = Some(compression.clone());
        }
        if backend
            .attrs
            .keys()
            .any(|key| key.starts_with("annotation"))
        {
            warnings.push("annotations are not supported and are ignored".into());
        }
        exporters.push(exporter);
    }
    spec.cache_only = exporters
        .iter()
        .all(|exporter| matches!(exporter, Exporter::Files { .. }));
    Ok(exporters)
}

/// Adds cache imports and exports to `spec`. As in BuildKit, an import that is unavailable is a warning.
pub(crate) fn configure_cache(
    cache: &CacheOptions,
    spec: &mut BuildSpec,
    warnings: &mut Vec<String>,
) -> Result<()> {
    let option = |backend: &Backend| {
        let kind = backend.kind.as_str();
        if !matches!(kind, "registry" | "inline") {
            return Err(Error::unsupported(format!(
                "cache type `{}` is not supported through buildx: use registry or inline",
                excerpt(kind)
            )));
        }
        let attributes = ["ref", "mode"].into_iter();
        let attributes =
            attributes.filter_map(|key| Some(format!(",{key}={}", backend.attrs.get(key)?)));
        Ok(format!("type={kind}{}", attributes.collect::<String>()))
    };
    for backend in &cache.imports {
        match option(backend) {
            Ok(option) => spec.cache_from.push(option),
            Err(error) => warnings.push(format!("skipping cache import: {error}")),
        }
    }
    for backend in &cache.exports {
        spec.cache_to.push(option(backend)?);
    }
    Ok(())
}

/// Runs the exporters, and returns the metadata for the client.
pub(crate) async fn export(
    host: &dyn Host,
    exporters: &[Exporter],
    built: &FinishedBuild,
    progress: &mut Progress,
) -> Result<BTreeMap<String, String>> {
    let mut response = BTreeMap::new();
    if let Some(image) = &built.image {
        // Compose treats the digest as the image ID, as in Docker's classic image store.
        for key in ["containerimage.config.digest", "containerimage.digest"] {
            response.insert(key.to_owned(), image.clone());
        }
    }
    for (id, exporter) in exporters.iter().enumerate() {
        let title = match exporter {
            Exporter::Image { .. } => "exporting to image",
            Exporter::Archive { .. } => "exporting to image archive",
            Exporter::Files { tar: true, .. } => "exporting to client tarball",
            Exporter::Files { tar: false, .. } => "exporting to client directory",
        };
        let vertex = progress.start(title).await;
        let export = Export {
            host,
            built,
            id,
            vertex,
        };
        let exported = export.run(exporter, progress, &mut response).await;
        progress.finish(vertex, exported.as_ref().err()).await;
        exported?;
    }
    Ok(response)
}

struct Export<'a> {
    host: &'a dyn Host,
    built: &'a FinishedBuild,
    /// The exporter's index in the request, which identifies it to the client.
    id: usize,
    vertex: usize,
}

impl Export<'_> {
    async fn run(
        &self,
        exporter: &Exporter,
        progress: &mut Progress,
        response: &mut BTreeMap<String, String>,
    ) -> Result<()> {
        let (names, push) = match exporter {
            Exporter::Files { tar, split } => return self.export_files(*tar, *split).await,
            Exporter::Image { names, push } => (names, *push),
            Exporter::Archive { names } => (names, false),
        };
        let image = self.built.image.as_ref();
        let image = image.ok_or_else(|| Error::internal("the build produced no image"))?;
        progress
            .report_done(self.vertex, &format!("writing image {image}"))
            .await;
        let mut full_names = Vec::new();
        for name in names {
            let reference = Reference::parse(name)?;
            let full_name = match reference::split(name) {
                (_, None, None) => reference.name(),
                _ => reference.to_string(),
            };
            progress
                .report_done(self.vertex, &format!("naming to {full_name}"))
                .await;
            if push {
                self.push(&reference, progress).await?;
            }
            full_names.push(full_name);
        }
        if !names.is_empty() {
            response.insert("image.name".into(), full_names.join(","));
            if let Some(result) = self.built.result.as_ref().filter(|_| push) {
                response.insert("containerimage.digest".into(), result.digest.clone());
            }
        }
        if let Exporter::Archive { .. } = exporter {
            let names = if names.is_empty() {
                std::slice::from_ref(image)
            } else {
                names.as_slice()
            };
            let archive = self.host.save_images(names).await?;
            self.built.client.send_file(self.id, archive).await?;
        }
        Ok(())
    }

    async fn push(&self, reference: &Reference, progress: &mut Progress) -> Result<()> {
        let credentials = self.built.client.credentials(reference.registry()).await;
        let name = reference.to_string();
        let mut lines = self.host.push_image(&name, credentials).await?;
        while let Some(line) = lines.try_next().await? {
            if let (Some(layer), Some((current, total))) = (line.layer, line.bytes) {
                let label = format!("pushing layer {layer}");
                progress
                    .transfer(self.vertex, label, current, Some(total))
                    .await;
            }
        }
        progress
            .report_done(self.vertex, &format!("pushing manifest for {name}"))
            .await;
        Ok(())
    }

    async fn export_files(&self, tar: bool, split: Option<bool>) -> Result<()> {
        let result = self.built.result.as_ref();
        let result = result.ok_or_else(|| Error::internal("the build produced no files"))?;
        let multi_platform = result.roots.len() > 1;
        let split = if tar {
            multi_platform
        } else {
            split.unwrap_or(multi_platform)
        };
        let mut roots: Vec<(PathBuf, OwnedFd)> = Vec::new();
        for (platform, root) in &result.roots {
            let prefix = split.then(|| platform.replace('/', "_"));
            roots.push((prefix.unwrap_or_default().into(), root.try_clone()?));
        }
        let client = &self.built.client;
        if !tar {
            for (prefix, root) in roots {
                let sent = client.send_directory(self.id, root, prefix).await;
                sent.context(|| "send the files to the client")?;
            }
            return Ok(());
        }
        let (reader, writer) = tokio::io::duplex(PIPE_BYTES);
        let write = async move {
            match roots.pop_if(|_| !split) {
                Some((_, root)) => files::send_all(root, writer).await,
                None => files::send_trees(roots, writer).await,
            }
        };
        let archive = ReaderStream::with_capacity(reader, PIPE_BYTES).map_err(Error::from);
        let send = client.send_file(self.id, archive.boxed());
        future::try_join(write, send).await.map(drop)
    }
}
