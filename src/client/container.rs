//! Creates, starts and measures containers.

use orc_base::{Error, Kind, Result, spelling};
use orc_compose::plan::PullPolicy;
use orc_host::Host;
use orc_host::container::{Container, ContainerSpec, RemoveOptions};
use orc_host::storage::UsageOf;
use orc_ui::out;
use orc_ui::progress::Mode;

use crate::exit::{DAEMON, Failure, NO_PROGRAM, NOT_EXECUTABLE, OrExit};
use crate::image;

/// Makes the container; fetches the image before when that is asked for or it is missing.
pub async fn create(
    host: &dyn Host,
    name: Option<&str>,
    spec: &ContainerSpec,
    policy: PullPolicy,
    quiet: bool,
) -> Result<String> {
    let fetch = || {
        image::pull(
            host,
            &spec.image,
            spec.platform.as_deref(),
            if quiet { Mode::Quiet } else { Mode::Auto },
        )
    };
    if policy == PullPolicy::Always {
        fetch().await?;
    }
    let created = match host.create_container(name, spec).await {
        Err(error) if error.kind() == Kind::NotFound && policy != PullPolicy::Never => {
            match host.inspect_image(&spec.image).await {
                Err(missing) if missing.kind() == Kind::NotFound => {
                    // What is no name of an image is not pulled.
                    orc_spec::reference::Reference::parse(&spec.image)?;
                    out::note(&format!(
                        "image {} not found locally: pulling it",
                        orc_ui::escape::line(&spec.image)
                    ));
                    if let Err(error) = fetch().await {
                        return Err(with_nearest(host, &spec.image, error).await);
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

/// Why an image did not come, and the one that is here and was probably meant.
async fn with_nearest(host: &dyn Host, image: &str, error: Error) -> Error {
    let images = host.list_images().await.unwrap_or_default();
    let names = images.iter().flat_map(|image| &image.tags);
    match spelling::nearest(image, names.map(String::as_str)) {
        Some(near) => Error::new(
            error.kind(),
            format!("{error}; did you mean the local image {near}?"),
        ),
        None => error,
    }
}

/// Starts a container that was just made. One that removes itself is removed when it cannot start.
pub async fn start(host: &dyn Host, id: &str, remove: bool) -> std::result::Result<(), Failure> {
    let Err(error) = host.start_container(id).await else {
        return Ok(());
    };
    if remove {
        let _ = discard(host, id).await;
    }
    let code = start_code(&error);
    Err(error).or_exit(code)
}

/// Docker's exit codes for a program that could not be started.
pub(crate) fn start_code(error: &Error) -> u8 {
    let text = error.to_string();
    let says = |causes: [&str; 2]| causes.iter().any(|cause| text.contains(cause));
    // The API has one status for all of these, so Docker's CLI goes by the text too.
    if says(["no such file or directory", "executable file not found"]) {
        NO_PROGRAM
    } else if error.kind() == Kind::Denied || says(["permission denied", "is a directory"]) {
        NOT_EXECUTABLE
    } else {
        DAEMON
    }
}

/// Kills and removes a container with its anonymous volumes.
pub async fn discard(host: &dyn Host, id: &str) -> Result<()> {
    let options = RemoveOptions {
        force: true,
        volumes: true,
    };
    host.remove_container(id, options).await
}

/// The size of each container's writable layer, and that size with its image.
pub async fn sizes(host: &dyn Host, containers: &[Container]) -> Result<Vec<(u64, u64)>> {
    let only: Vec<String> = containers.iter().map(|one| one.id.clone()).collect();
    if only.is_empty() {
        return Ok(Vec::new());
    }
    let of = UsageOf {
        containers: true,
        only,
        ..UsageOf::default()
    };
    let usage = host.disk_usage(&of).await?;
    let images = host.list_images().await?;
    let size = |container: &Container| {
        let mut spaces = usage.containers.iter();
        let own = spaces.find(|one| one.id == container.id);
        let own = own.map_or(0, |one| one.bytes);
        let image = images.iter().find(|one| one.id == container.image_id);
        (own, own + image.map_or(0, |one| one.size_bytes))
    };
    Ok(containers.iter().map(size).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_of_programs_that_do_not_start() {
        assert_eq!(start_code(&Error::not_found("user `x` not found")), DAEMON);
        assert_eq!(start_code(&Error::denied("x")), NOT_EXECUTABLE);
        assert_eq!(
            start_code(&Error::invalid("exec `/x`: no such file or directory")),
            NO_PROGRAM
        );
        assert_eq!(
            start_code(&Error::invalid("exec `/x`: permission denied")),
            NOT_EXECUTABLE
        );
        assert_eq!(start_code(&Error::conflict("port 80 is in use")), DAEMON);
    }
}
