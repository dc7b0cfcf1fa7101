//! The labels that identify a project's objects. They match Docker Compose's exactly, so either tool can
//! manage what the other created.

/// The project's name: on containers, networks and volumes.
pub const PROJECT: &str = orc_host::container::origin::COMPOSE_PROJECT;
/// The service's name.
pub const SERVICE: &str = "com.docker.compose.service";
/// The replica number, starting at 1.
pub const CONTAINER_NUMBER: &str = "com.docker.compose.container-number";
/// `True` for a container created by `run`, otherwise `False`.
pub const ONE_OFF: &str = "com.docker.compose.oneoff";
/// Hash of the configuration that the object was created from.
pub const CONFIG_HASH: &str = "com.docker.compose.config-hash";
/// Digest of a container's inputs that the config hash does not cover. Docker Compose has no such label.
pub const INPUTS: &str = "orc.compose.inputs";
/// Digest of the project files that were sent to the daemon for a container.
pub const FILES: &str = "orc.compose.files";
/// The project directory.
pub const WORKING_DIR: &str = "com.docker.compose.project.working_dir";
/// The project's Compose files, joined by commas.
pub const CONFIG_FILES: &str = "com.docker.compose.project.config_files";
/// `service:condition:restart`, joined by commas.
pub const DEPENDS_ON: &str = "com.docker.compose.depends_on";
/// The version of the tool that created the object.
pub const VERSION: &str = "com.docker.compose.version";
/// The ID of the container's image.
pub const IMAGE: &str = "com.docker.compose.image";
/// `target=image ID` of each mounted image, sorted and joined by commas.
pub const IMAGE_VOLUME_DIGEST: &str = "com.docker.compose.image-volume-digest";
/// The random part of a one-off container's name.
pub const SLUG: &str = "com.docker.compose.slug";
/// `pre_start`, for a container that runs before a service starts.
pub const HOOK: &str = "com.docker.compose.hook";
/// A network's key in the file.
pub const NETWORK: &str = "com.docker.compose.network";
/// A volume's key in the file.
pub const VOLUME: &str = "com.docker.compose.volume";
