//! The flags of `build`, named as in `docker build` and buildx. `build.rs` interprets them.

use clap::Args;

use crate::image::trust::TrustFlag;
use orc_terminal::progress::Mode;

/// Build an image from a Dockerfile
#[derive(Debug, Default, Clone, Args)]
pub(crate) struct Build {
    /// Image name and optional tag: NAME[:TAG]
    #[arg(short, long, value_name = "NAME", help_heading = "Image")]
    pub(crate) tag: Vec<String>,
    /// Path to the Dockerfile, or - for standard input
    #[arg(short, long, value_name = "FILE", help_heading = "Build")]
    pub(crate) file: Option<String>,
    /// Target build stage
    #[arg(long, value_name = "STAGE", help_heading = "Build")]
    pub(crate) target: Option<String>,
    /// Set a build argument; NAME alone takes its value from your shell
    #[arg(long, value_name = "NAME=VALUE", help_heading = "Build")]
    pub(crate) build_arg: Vec<String>,
    /// Additional build context: NAME=PATH, NAME=URL or NAME=docker-image://IMAGE
    #[arg(long, value_name = "NAME=WHERE", help_heading = "Build")]
    pub(crate) build_context: Vec<String>,
    /// Target platforms, such as linux/amd64,linux/arm64
    #[arg(long, value_name = "OS/ARCH", help_heading = "Build")]
    pub(crate) platform: Vec<String>,
    /// Always pull base images
    #[arg(long, help_heading = "Build")]
    pub(crate) pull: bool,
    /// Secret for RUN --mount=type=secret: id=NAME[,src=FILE|,env=NAME]
    #[arg(long, value_name = "SECRET", help_heading = "Build")]
    pub(crate) secret: Vec<String>,
    /// SSH agent socket for RUN --mount=type=ssh: default or ID=SOCKET
    #[arg(long, value_name = "AGENT", num_args = 0..=1, default_missing_value = "default", help_heading = "Build")]
    pub(crate) ssh: Vec<String>,
    /// Allow an entitlement: network.host or security.insecure
    #[arg(long, value_name = "ENTITLEMENT", help_heading = "Build")]
    pub(crate) allow: Vec<String>,
    /// Run build checks on the Dockerfile without building
    #[arg(long, help_heading = "Build")]
    pub(crate) check: bool,
    /// Open a shell in a RUN step that fails
    #[arg(long, help_heading = "Build")]
    pub(crate) debug: bool,
    /// Build method: build or check
    #[arg(long, value_name = "METHOD", hide = true)]
    pub(crate) call: Option<String>,

    /// Do not use the build cache
    #[arg(long, help_heading = "Cache")]
    pub(crate) no_cache: bool,
    /// Do not use the build cache for these stages
    #[arg(
        long,
        value_name = "STAGE",
        value_delimiter = ',',
        help_heading = "Cache"
    )]
    pub(crate) no_cache_filter: Vec<String>,
    /// External cache source: IMAGE, type=registry,ref=IMAGE or type=local,src=DIR
    #[arg(long, value_name = "CACHE", help_heading = "Cache")]
    pub(crate) cache_from: Vec<String>,
    /// Cache export destination: type=inline, type=registry,ref=IMAGE or type=local,dest=DIR
    #[arg(long, value_name = "CACHE", help_heading = "Cache")]
    pub(crate) cache_to: Vec<String>,

    /// Set a label on the image
    #[arg(long, value_name = "KEY=VALUE", help_heading = "Image")]
    pub(crate) label: Vec<String>,
    /// Output destination: DIR, or type=local|tar|oci|docker|image|registry,dest=…
    #[arg(short, long, value_name = "OUTPUT", help_heading = "Image")]
    pub(crate) output: Vec<String>,
    /// Load the image into the local image store (the default)
    #[arg(long, help_heading = "Image")]
    pub(crate) load: bool,
    /// Push the image to the registry of each tag
    #[arg(long, help_heading = "Image")]
    pub(crate) push: bool,
    /// Write the image ID to a file
    #[arg(long, value_name = "FILE", help_heading = "Image")]
    pub(crate) iidfile: Option<String>,
    /// Write build metadata to a file as JSON
    #[arg(long, value_name = "FILE", help_heading = "Image")]
    pub(crate) metadata_file: Option<String>,

    /// Network mode for RUN steps: default, none, host, or a network name
    #[arg(long, value_name = "MODE", help_heading = "Steps")]
    pub(crate) network: Option<String>,
    /// Add an /etc/hosts entry in RUN steps
    #[arg(long, value_name = "NAME:ADDRESS", help_heading = "Steps")]
    pub(crate) add_host: Vec<String>,
    /// Size of /dev/shm in RUN steps
    #[arg(long, value_name = "BYTES", help_heading = "Steps")]
    pub(crate) shm_size: Option<String>,
    /// Ulimit for RUN steps: NAME=SOFT[:HARD]
    #[arg(long, value_name = "LIMIT", help_heading = "Steps")]
    pub(crate) ulimit: Vec<String>,
    /// Memory limit for RUN steps
    #[arg(short, long, value_name = "BYTES", help_heading = "Steps")]
    pub(crate) memory: Option<String>,
    /// Memory plus swap limit for RUN steps; -1 for unlimited
    #[arg(
        long,
        value_name = "BYTES",
        allow_hyphen_values = true,
        help_heading = "Steps"
    )]
    pub(crate) memory_swap: Option<String>,
    /// CPU shares (relative weight) for RUN steps
    #[arg(short, long, value_name = "WEIGHT", help_heading = "Steps")]
    pub(crate) cpu_shares: Option<u64>,
    /// CPU CFS period in microseconds
    #[arg(long, value_name = "MICROSECONDS", help_heading = "Steps")]
    pub(crate) cpu_period: Option<u64>,
    /// CPU CFS quota in microseconds
    #[arg(
        long,
        value_name = "MICROSECONDS",
        allow_negative_numbers = true,
        help_heading = "Steps"
    )]
    pub(crate) cpu_quota: Option<i64>,
    /// CPUs that RUN steps may use, such as 0-2
    #[arg(long, value_name = "CPUS", help_heading = "Steps")]
    pub(crate) cpuset_cpus: Option<String>,
    /// NUMA memory nodes that RUN steps may use
    #[arg(long, value_name = "NODES", help_heading = "Steps")]
    pub(crate) cpuset_mems: Option<String>,

    /// Type of progress output
    #[arg(
        long,
        value_enum,
        env = "BUILDKIT_PROGRESS",
        default_value_t,
        help_heading = "Progress"
    )]
    pub(crate) progress: Mode,
    /// Print only the image ID
    #[arg(short, long, help_heading = "Progress")]
    pub(crate) quiet: bool,

    // Accepted for Docker compatibility. These are always on or not supported.
    #[arg(long, hide = true)]
    pub(crate) rm: bool,
    #[arg(long, hide = true)]
    pub(crate) force_rm: bool,
    #[arg(long, hide = true, num_args = 0..=1, default_missing_value = "")]
    pub(crate) provenance: Option<String>,
    #[arg(long, hide = true, num_args = 0..=1, default_missing_value = "")]
    pub(crate) sbom: Option<String>,
    #[arg(long, hide = true)]
    pub(crate) attest: Vec<String>,
    #[arg(long, hide = true)]
    pub(crate) builder: Option<String>,
    #[arg(long, hide = true)]
    pub(crate) isolation: Option<String>,
    #[arg(long, hide = true)]
    pub(crate) security_opt: Vec<String>,
    #[arg(long, hide = true)]
    pub(crate) squash: bool,
    // The debug log of buildx.
    #[arg(short = 'D', hide = true)]
    pub(crate) debug_log: bool,
    // The context is never uploaded, so there is nothing to compress.
    #[arg(long, hide = true)]
    pub(crate) compress: bool,
    #[command(flatten)]
    pub(crate) trust: TrustFlag,

    /// Build context: a directory, a URL, or - for an archive or a Dockerfile on standard input
    #[arg(value_name = "PATH|URL|-", required = true)]
    pub(crate) context: String,
}
