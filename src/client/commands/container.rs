//! Creates, starts and measures containers.

use orc_base::{Error, Kind, Result, spelling};
use orc_compose::plan::PullPolicy;
use orc_host::Host;
use orc_host::container::{Container, ContainerSpec, RemoveOptions};
use orc_host::storage::UsageQuery;
use orc_terminal::out;
use orc_terminal::progress::Mode;

use crate::exit::{COMMAND_NOT_FOUND, DAEMON_ERROR, Failure, NOT_EXECUTABLE, OrExit};
use crate::image;

/// Creates a container, pulling the image first if the policy requires it or the image is missing.
pub async fn create(
    host: &dyn Host,
    name: Option<&str>,
    spec: &ContainerSpec,
    policy: PullPolicy,
    quiet: bool,
) -> Result<String> {
    let pull_image = || {
        image::pull(
            host,
            &spec.image,
            spec.platform.as_deref(),
            if quiet { Mode::Quiet } else { Mode::Auto },
        )
    };
    if policy == PullPolicy::Always {
        pull_image().await?;
    }
    let created = match host.create_container(name, spec).await {
        Err(error) if error.kind() == Kind::NotFound && policy != PullPolicy::Never => {
            match host.inspect_image(&spec.image).await {
                Err(missing) if missing.kind() == Kind::NotFound => {
                    // Do not try to pull an invalid reference.
                    orc_notation::reference::Reference::parse(&spec.image)?;
                    out::note(&format!(
                        "image {} not found locally: pulling it",
                        orc_terminal::escape::line(&spec.image)
                    ));
                    if let Err(error) = pull_image().await {
                        return Err(with_suggestion(host, &spec.image, error).await);
                    }
                    host.create_container(name, spec).await?
                }
                _ => return Err(error),
            }
        }
        other => other?,
    };
    out::warnings(&created.warnings);
    Ok(created.id)
}

/// Adds the most similar local image name to a pull error.
async fn with_suggestion(host: &dyn Host, image: &str, error: Error) -> Error {
    let images = host.list_images().await.unwrap_or_default();
    let names = images.iter().flat_map(|image| &image.tags);
    match spelling::nearest(image, names.map(String::as_str)) {
        Some(suggestion) => Error::new(
            error.kind(),
            format!("{error}; did you mean the local image {suggestion}?"),
        ),
        None => error,
    }
}

/// Starts a newly created container. With `remove`, the container is removed if it fails to start.
pub async fn start(host: &dyn Host, id: &str, remove: bool) -> std::result::Result<(), Failure> {
    let Err(error) = host.start_container(id).await else {
        return Ok(());
    };
    if remove {
        let _ = force_remove(host, id).await;
    }
    let code = start_exit_code(&error);
    Err(error).or_exit(code)
}

/// Docker's exit code for a container that failed to start.
pub(crate) fn start_exit_code(error: &Error) -> u8 {
    let text = error.to_string();
    let mentions = |causes: [&str; 2]| causes.iter().any(|cause| text.contains(cause));
    // The API has one status for all of these, so Docker's CLI goes by the text too.
    if mentions(["no such file or directory", "executable file not found"]) {
        COMMAND_NOT_FOUND
    } else if error.kind() == Kind::Denied || mentions(["permission denied", "is a directory"]) {
        NOT_EXECUTABLE
    } else {
        DAEMON_ERROR
    }
}

/// Kills and removes a container with its anonymous volumes.
pub async fn force_remove(host: &dyn Host, id: &str) -> Result<()> {
    let options = RemoveOptions {
        force: true,
        volumes: true,
    };
    host.remove_container(id, options).await
}

/// The size of each container's writable layer, and that size with its image.
pub async fn sizes(host: &dyn Host, containers: &[Container]) -> Result<Vec<(u64, u64)>> {
    let ids: Vec<String> = containers.iter().map(|item| item.id.clone()).collect();
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    let query = UsageQuery {
        containers: true,
        only_containers: ids,
        ..UsageQuery::default()
    };
    let usage = host.disk_usage(&query).await?;
    let images = host.list_images().await?;
    let size = |container: &Container| {
        let mut entries = usage.containers.iter();
        let writable = entries.find(|item| item.id == container.id);
        let writable = writable.map_or(0, |item| item.bytes);
        let image = images.iter().find(|item| item.id == container.image_id);
        (writable, writable + image.map_or(0, |item| item.size_bytes))
    };
    Ok(containers.iter().map(size).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_errors_map_to_docker_exit_codes() {
        assert_eq!(
            start_exit_code(&Error::not_found("user `x` not found")),
            DAEMON_ERROR
        );
        assert_eq!(start_exit_code(&Error::denied("x")), NOT_EXECUTABLE);
        assert_eq!(
            start_exit_code(&Error::invalid("exec `/x`: no such file or directory")),
            COMMAND_NOT_FOUND
        );
        assert_eq!(
            start_exit_code(&Error::invalid("exec `/x`: permission denied")),
            NOT_EXECUTABLE
        );
        assert_eq!(
            start_exit_code(&Error::conflict("port 80 is in use")),
            DAEMON_ERROR
        );
    }
}
