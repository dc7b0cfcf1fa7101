//! Exports a built image according to `--output`: pushes it, saves it as an archive, or extracts its files.

use std::path::Path;

use orc_archive::local::{self, UnpackOptions};
use orc_base::{Context, Result};
use orc_host::Host;
use orc_host::container::{ContainerSpec, IMAGE_VIEW_LABEL, NetworkMode};
use orc_host::stream::{Bytes, Stream};
use orc_notation::flags::build::{Destination, Output};
use orc_terminal::progress::Mode;

use crate::archive::save;
use crate::image;

pub async fn export(
    host: &dyn Host,
    output: &Output,
    image: &str,
    tags: &[String],
    mode: Mode,
) -> Result<()> {
    match output {
        Output::Image { push: false, .. } | Output::CacheOnly => Ok(()),
        Output::Image { push: true, .. } => {
            for tag in tags {
                image::push(host, tag, mode).await?;
            }
            Ok(())
        }
        Output::Archive(target) => {
            let names = match tags.is_empty() {
                true => vec![image.to_owned()],
                false => tags.to_vec(),
            };
            save(host.save_images(&names).await?, target_path(target)).await
        }
        Output::Tar(_) | Output::Local(_) => {
            let container = create_export_container(host, image).await?;
            let result = match host.export_container(&container).await {
                Ok(tar) => match output {
                    Output::Tar(target) => save(tar, target_path(target)).await,
                    Output::Local(directory) => unpack(tar, directory).await,
                    _ => Ok(()),
                },
                Err(error) => Err(error),
            };
            result.and(crate::container::force_remove(host, &container).await)
        }
    }
    .context(|| "export the built image")
}

/// Creates a container that is never started, to export the image's file system.
async fn create_export_container(host: &dyn Host, image: &str) -> Result<String> {
    let spec = ContainerSpec {
        image: image.into(),
        // An image that only holds files has no command.
        entrypoint: Some(Vec::new()),
        command: Some(vec!["-".into()]),
        network_mode: NetworkMode::None,
        labels: [(IMAGE_VIEW_LABEL.into(), String::new())].into(),
        ..ContainerSpec::default()
    };
    Ok(host.create_container(None, &spec).await?.id)
}

/// Extracts the files into `directory`, creating it if needed. They are owned by the current user.
pub(crate) async fn unpack(tar: Stream<Bytes>, directory: &Path) -> Result<()> {
    std::fs::create_dir_all(directory)
        .context(|| format!("create directory {}", directory.display()))?;
    local::unpack(tar, directory, UnpackOptions::default()).await
}

fn target_path(target: &Destination) -> Option<&Path> {
    match target {
        Destination::File(path) => Some(path),
        Destination::Stdout => None,
    }
}
