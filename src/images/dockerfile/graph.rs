//! The build graph: steps that each produce a filesystem from the results of other steps.
//!
//! `plan` creates it and the executor runs it. All variables are expanded, all paths are absolute, and the
//! final image config is known before anything runs: execution produces only filesystems.

use std::collections::{BTreeMap, BTreeSet};

use orc_notation::mount::Sharing;
use orc_registry::oci::config::ConfigFile;
use orc_registry::oci::platform::Platform;

/// An index into [`Plan::steps`].
pub type StepId = usize;

/// A planned build.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    /// In topological order: each step follows its dependencies.
    pub steps: Vec<Step>,
    /// The step that produces the image's filesystem. `None` for an image without layers.
    pub result: Option<StepId>,
    /// The image config. The executor fills in the layers and timestamps. The history has one entry per
    /// instruction, with `empty_layer` set for those that create no layer.
    pub config: ConfigFile,
    /// The target platform.
    pub platform: Platform,
    /// Build check warnings, such as `Dockerfile:3: …`.
    pub warnings: Vec<String>,
}

/// A step, which produces one filesystem from its inputs.
#[derive(Debug, Clone, PartialEq)]
pub struct Step {
    /// The name of the step's stage, or a label such as `stage-1`.
    pub stage: String,
    /// The step's number and the total in its stage, for progress output.
    pub position: Option<(usize, usize)>,
    /// The expanded instruction for display, such as `RUN make`.
    pub text: String,
    /// The line in the Dockerfile, or 0 if there is none.
    pub line: usize,
    /// The index of the history entry in [`Plan::config`] that this step's layer belongs to. Set only for
    /// steps of the target stage and its ancestors.
    pub history: Option<usize>,
    pub op: Op,
    pub written: Written,
}

/// What a step was expanded from, so that an edit can be told from a changed variable. Empty for a source.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Written {
    /// The instruction as written, without here-documents.
    pub text: String,
    /// `NAME=value` of the variables that it refers to. Empty for `RUN`, which depends on all of [`Run::env`].
    pub variables: Vec<String>,
    /// Which of those variables have the value of a build argument.
    pub arguments: BTreeSet<String>,
}

/// The operation of a step.
#[derive(Debug, Clone, PartialEq)]
pub enum Op {
    /// An external filesystem: a base image, a build context, or an image that is copied from.
    Source(Source),
    /// `RUN`.
    Run(Run),
    /// `COPY` and `ADD`.
    Copy(Copy),
    /// `WORKDIR`: creates the directory if needed, owned by the image's user as in BuildKit.
    MakeDirectory {
        /// The input filesystem. `None` for `scratch`.
        parent: Option<StepId>,
        path: String,
        /// The owner of the created directories. Empty means root.
        user: String,
    },
}

impl Op {
    /// The step whose filesystem this operation modifies.
    pub fn parent(&self) -> Option<StepId> {
        match self {
            Self::Source(_) => None,
            Self::Run(run) => run.parent,
            Self::Copy(copy) => copy.parent,
            Self::MakeDirectory { parent, .. } => *parent,
        }
    }
}

/// An external filesystem.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Source {
    Image {
        /// As written in the Dockerfile, after variable expansion.
        reference: String,
        platform: Platform,
    },
    /// A named build context, or `None` for the main one.
    Context(Option<String>),
}

/// A `RUN` step.
#[derive(Debug, Clone, PartialEq)]
pub struct Run {
    /// The input filesystem. `None` for `scratch`.
    pub parent: Option<StepId>,
    /// The command line, including the shell.
    pub argv: Vec<String>,
    /// Heredoc scripts. They exist only during this step, read-only and with mode 0755.
    pub files: Vec<InlineFile>,
    /// `NAME=value` entries: the image's environment and the build arguments in scope.
    pub env: Vec<String>,
    /// Proxy variables, which the process sees but which are part of neither the image nor the cache key.
    pub proxy_env: Vec<String>,
    /// Empty means `/`.
    pub working_dir: String,
    /// Empty means root.
    pub user: String,
    pub mounts: Vec<Mount>,
    pub network: Network,
    /// `--security=insecure`.
    pub insecure: bool,
    /// The stage's platform, which may differ from that of the final image.
    pub platform: Platform,
}

/// A file whose content is inline in the Dockerfile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InlineFile {
    /// A path for `RUN`, or a file name for `COPY`.
    pub path: String,
    pub bytes: Vec<u8>,
}

/// The network mode of a `RUN` step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Network {
    /// The default container network.
    #[default]
    Default,
    /// Loopback only.
    None,
    /// The host's network.
    Host,
}

/// A `--mount` of a `RUN` step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mount {
    /// A bind mount from another step's filesystem.
    Bind {
        /// `None` is an empty filesystem.
        from: Option<StepId>,
        /// The path in `from`.
        source: String,
        target: String,
        /// Allows writes, which are discarded after the step.
        writable: bool,
    },
    /// A directory that persists across builds.
    Cache {
        /// Defaults to the target path. Mounts are one cache if they agree in this and in what seeds them.
        id: String,
        /// The filesystem that seeds a new cache.
        from: Option<StepId>,
        /// The path in `from`.
        source: String,
        target: String,
        readonly: bool,
        /// How concurrent builds share the cache.
        sharing: Sharing,
        /// The mode of a newly created cache directory.
        mode: u32,
        /// The UID and GID of a newly created cache directory.
        owner: (u32, u32),
    },
    Tmpfs {
        target: String,
        /// `None` means unlimited.
        size_bytes: Option<u64>,
        readonly: bool,
    },
    /// A secret, exposed as a file, an environment variable or both.
    Secret {
        id: String,
        /// `None` if the secret is only an environment variable.
        target: Option<String>,
        /// The name of the environment variable.
        env: Option<String>,
        /// Whether the build fails if the secret is not provided.
        required: bool,
        /// The file's mode.
        mode: u32,
        /// The file's UID and GID.
        owner: (u32, u32),
    },
    /// An ssh-agent(1) socket. The first is the default of `SSH_AUTH_SOCK` in [`Run::env`].
    Ssh {
        id: String,
        target: String,
        /// Whether the build fails if the agent is not provided.
        required: bool,
        /// The socket's mode.
        mode: u32,
        /// The socket's UID and GID.
        owner: (u32, u32),
    },
}

/// A `COPY` or `ADD` step.
#[derive(Debug, Clone, PartialEq)]
pub struct Copy {
    /// The filesystem to copy into. `None` for `scratch`.
    pub parent: Option<StepId>,
    /// The sources. One instruction may mix paths, URLs and heredocs.
    pub from: Vec<CopyFrom>,
    /// The absolute destination. A trailing slash means that it must be a directory.
    pub target: String,
    /// `--chown`, expanded.
    pub owner: Option<String>,
    /// `--chmod`, expanded.
    pub mode: Option<String>,
    /// `--link`: the layer is independent of the layers below it.
    pub link: bool,
    /// `--parents`.
    pub parents: bool,
    /// `--exclude` patterns.
    pub exclude: Vec<String>,
    /// Whether local archives are extracted: `ADD` without `--unpack=false`.
    pub unpack: bool,
}

/// A source of a [`struct@Copy`].
#[derive(Debug, Clone, PartialEq)]
pub enum CopyFrom {
    /// Paths and glob patterns in another step's filesystem.
    Tree {
        step: StepId,
        /// Absolute, normalized paths. With `--parents`, each contains a `/./` pivot: the part before it is
        /// the base directory, and the part after it is a pattern whose parent directories are preserved.
        paths: Vec<String>,
    },
    /// The root of a stage without files.
    Empty,
    /// Heredocs, created with mode 0644.
    Inline(Vec<InlineFile>),
    /// A URL that `ADD` downloads.
    Url {
        url: String,
        /// `--unpack`: extract the download if it is an archive.
        unpack: bool,
        /// The expected digest, such as `sha256:…`.
        checksum: Option<String>,
    },
    /// A Git repository.
    Git {
        /// May end in `#ref:subdirectory`.
        url: String,
        /// The expected commit hash.
        checksum: Option<String>,
        /// Whether `.git` is kept.
        keep_git_dir: bool,
    },
}

/// The config of each base image, which is all that the planner knows about its sources.
pub type Bases = BTreeMap<Source, ConfigFile>;
