//! Requests and progress events for building an image from a Dockerfile.
//!
//! These are plain data types. Bytes that are valid UTF-8 serialize as strings, which keeps the JSON
//! readable. A build only produces an image; to get files, export or save that image.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use orc_base::Time;
use serde::{Deserialize, Serialize};

use crate::container::{Resources, Ulimit};
use crate::image::Credentials;
use crate::image::build_session::BuildSession;
use crate::stream::{Bytes, Output, Stream, TerminalSize};

/// An image to build. `None` and empty values mean the default.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct BuildSpec {
    /// The build context, read by `COPY` and `ADD`.
    pub context: ContextSource,
    /// Named contexts for `FROM`, `COPY --from` and `RUN --mount=from`.
    pub contexts: BTreeMap<String, ContextSource>,
    pub dockerfile: DockerfileSource,
    /// Files of the client that no context may have. The client leaves them out, so they are not sent.
    #[serde(skip)]
    pub key_files: Vec<PathBuf>,
    /// The stage to build. Defaults to the last one.
    pub target: Option<String>,
    pub tags: Vec<String>,
    /// Build arguments. An `ARG` that is not listed keeps its default from the Dockerfile.
    pub args: BTreeMap<String, String>,
    /// Image labels, which override those in the Dockerfile.
    pub labels: BTreeMap<String, String>,
    /// The target platform, or several separated by commas: `linux/amd64,linux/arm64`. The default is
    /// the host's.
    pub platform: Option<String>,
    /// Always check the registry for newer base images.
    pub pull: bool,
    /// Do not use the build cache.
    pub no_cache: bool,
    /// Stages that do not use the build cache.
    pub no_cache_filter: Vec<String>,
    /// External cache sources: `type=registry,ref=…`, `type=local,src=…`, or an image reference.
    pub cache_from: Vec<String>,
    /// Cache export destinations: `type=inline`, `type=registry,ref=…`, `type=local,dest=…`.
    pub cache_to: Vec<String>,
    /// Secrets available to `RUN --mount=type=secret`.
    pub secrets: Vec<Secret>,
    /// Agents available to `RUN --mount=type=ssh`.
    pub ssh: Vec<SshAgent>,
    /// The network of `RUN` steps: `default`, `none`, `host`, or the name of a network.
    pub network: Option<String>,
    /// Extra `/etc/hosts` entries for `RUN` steps, as name and address.
    pub extra_hosts: Vec<(String, String)>,
    /// Size of `/dev/shm` in `RUN` steps.
    pub shm_bytes: Option<u64>,
    /// Resource limits (setrlimit(2)) for `RUN` steps.
    pub ulimits: Vec<Ulimit>,
    /// Cgroup limits for each `RUN` step.
    pub resources: Resources,
    /// Entitlements granted to the Dockerfile: `network.host`, `security.insecure`.
    pub allow: Vec<String>,
    /// Refuses an `ADD` of a URL, which the daemon would fetch with its own access.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub denies_downloads: bool,
    /// Compression of new layers: `gzip`, `zstd` or `uncompressed`.
    pub compression: Option<String>,
    /// Add no image to the store: the result goes only to the build cache and the session.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cache_only: bool,
    /// Keyed by registry host.
    pub credentials: BTreeMap<String, Credentials>,
    /// Only lint the Dockerfile: run no step and create no image.
    pub check: bool,
    /// Open a shell if the command of a `RUN` step fails: see [`BuildEvent::Shell`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub debug: Option<DebugShell>,
}

/// The stdio of the shell in a failed step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DebugShell {
    /// Give it a terminal instead of pipes.
    pub tty: bool,
    /// The terminal's size at the start.
    pub size: Option<TerminalSize>,
}

/// The source of a build context.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContextSource {
    #[default]
    Empty,
    /// A local directory that the daemon reads directly.
    Directory {
        /// An absolute path.
        path: PathBuf,
        /// Device and inode as the client sees them, to detect that the daemon sees a different filesystem.
        identity: Option<(u64, u64)>,
    },
    /// The tar archive sent with the request.
    Archive,
    /// A named directory of the request's session.
    Session(String),
    /// `https://…/x.git#ref:subdirectory`, `https://…/x.tar.gz`, `git@…`.
    Remote(String),
    /// The root filesystem of an image.
    Image(String),
    /// An image in an OCI layout directory (`oci-layout://`).
    Layout {
        path: PathBuf,
        /// `:tag` or `@digest`. May be empty if the layout holds a single image.
        version: String,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DockerfileSource {
    /// A path in the context.
    Path(String),
    /// In a directory of the request's session.
    Session {
        directory: String,
        /// Relative to `directory`.
        path: String,
    },
    /// Sent inline, outside the context.
    Text {
        /// The name shown in messages.
        name: String,
        text: String,
        /// The content of the Dockerfile's own ignore file, which replaces the context's `.dockerignore`.
        ignore: Option<String>,
    },
}

impl Default for DockerfileSource {
    fn default() -> Self {
        Self::Path("Dockerfile".into())
    }
}

/// Maximum size of a secret, as in BuildKit.
pub const MAX_SECRET_BYTES: usize = 500 << 10;

/// A file that a build step may read but that is never stored.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret {
    /// The ID that the Dockerfile refers to.
    pub id: String,
    /// At most [`MAX_SECRET_BYTES`] bytes.
    #[serde(with = "as_text")]
    pub value: Vec<u8>,
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Secret({})", self.id)
    }
}

/// An ssh-agent(1) that is forwarded to build steps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SshAgent {
    /// The ID that the Dockerfile refers to, usually `default`.
    pub id: String,
    /// The agent's socket on the host.
    pub socket: PathBuf,
}

/// A build spec together with its input streams.
pub struct BuildRequest {
    pub spec: BuildSpec,
    /// The archive of [`ContextSource::Archive`].
    pub archive: Option<Stream<Bytes>>,
    /// The client, if it speaks BuildKit's protocol.
    pub session: Option<Arc<dyn BuildSession>>,
}

/// A progress event of a build. If the build fails, the stream ends with an error, preceded by
/// [`StepState::Failed`] if a step caused it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BuildEvent {
    /// The Dockerfile that was read, so that messages can quote its lines.
    Dockerfile {
        /// The name shown in messages.
        name: String,
        text: String,
    },
    /// All steps, in index order. May be sent again with steps appended, because the full plan is known only
    /// once the base images are available.
    Planned(Vec<BuildStep>),
    /// A step changed state.
    Step {
        /// Index into the plan.
        step: usize,
        state: StepState,
        /// When the state changed.
        time: Time,
    },
    /// A step is not in the cache, although an earlier build had it or its stage.
    CacheMiss {
        step: usize,
        /// Such as `go.mod changed`. The last may be a count: `and 7 more files`.
        reasons: Vec<String>,
    },
    /// The shell of [`BuildSpec::debug`] is running, and all steps have ended. The build fails once a client has
    /// attached to it and it has exited.
    Shell {
        /// The ID under which it is started and resized like an exec.
        exec: String,
        tty: bool,
    },
    /// Output of a step's process.
    Output {
        step: usize,
        output: Output,
        /// A chunk of output, as it was read.
        #[serde(with = "as_text")]
        bytes: Vec<u8>,
    },
    /// Progress of a step's data transfer.
    Progress {
        step: usize,
        /// The item being transferred, such as a layer's short digest.
        #[serde(rename = "what")]
        item: String,
        /// Bytes transferred so far.
        current: u64,
        /// Total bytes, if known.
        total: Option<u64>,
    },
    /// A lint warning, formatted as `Dockerfile:3: …`.
    Warning(String),
    /// The final event: the image is stored and tagged. Not sent for check or cache-only builds.
    Built {
        /// The image ID, `sha256:…`.
        image: String,
    },
}

/// A build step as shown in progress output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildStep {
    /// The stage name, such as `builder` or `stage-1`. Empty for steps outside any stage.
    pub stage: String,
    /// The step's number and the stage's step count, such as `(2, 5)`. `None` for unnumbered steps.
    pub position: Option<(usize, usize)>,
    /// The instruction (`RUN make`) or a description (`load build context`).
    pub text: String,
    /// The 1-based Dockerfile line, or 0 if the step has none.
    pub line: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepState {
    Running,
    /// The result came from the build cache.
    Cached,
    Done,
    /// The step failed, which fails the build.
    Failed {
        #[serde(rename = "why")]
        reason: String,
        /// The exit code, if the step ran a process.
        exit_code: Option<i32>,
        /// That process's command line.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        command: Vec<String>,
    },
    /// Another step failed first.
    Cancelled,
}

/// Serializes bytes as a string if they are valid UTF-8, otherwise as an array of numbers.
mod as_text {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        match std::str::from_utf8(bytes) {
            Ok(text) => serializer.serialize_str(text),
            Err(_) => bytes.serialize(serializer),
        }
    }

    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a string or an array of bytes")]
    enum TextOrBytes {
        Text(String),
        Bytes(Vec<u8>),
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<u8>, D::Error> {
        Ok(match TextOrBytes::deserialize(deserializer)? {
            TextOrBytes::Text(text) => text.into_bytes(),
            TextOrBytes::Bytes(bytes) => bytes,
        })
    }
}
