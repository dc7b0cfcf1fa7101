//! The flags shared by `service create` and `service update`, named as in Docker. `spec.rs` applies them to a
//! service spec.
//!
//! A boolean flag without a value is true.

use clap::{Args, ValueEnum};

use crate::container::health_flags::HealthFlags;

/// Flags shared by `create` and `update`.
#[derive(Debug, Default, Clone, Args)]
pub(crate) struct ServiceFlags {
    /// Number of tasks
    #[arg(long, value_name = "NUMBER", help_heading = "Tasks")]
    pub(crate) replicas: Option<u64>,
    /// Maximum number of tasks per node; 0 for unlimited
    #[arg(long, value_name = "NUMBER", help_heading = "Tasks")]
    pub(crate) replicas_max_per_node: Option<u64>,
    /// Number of job tasks to run concurrently
    #[arg(long, value_name = "NUMBER", help_heading = "Tasks")]
    pub(crate) max_concurrent: Option<u64>,
    /// How the service name resolves in DNS
    #[arg(long, value_name = "MODE", help_heading = "Tasks")]
    pub(crate) endpoint_mode: Option<EndpointMode>,
    /// When to restart a task that has exited
    #[arg(long, value_name = "CONDITION", help_heading = "Tasks")]
    pub(crate) restart_condition: Option<RestartCondition>,
    /// Delay between restart attempts
    #[arg(long, value_name = "DURATION", help_heading = "Tasks")]
    pub(crate) restart_delay: Option<String>,
    /// Maximum number of restart attempts
    #[arg(long, value_name = "NUMBER", help_heading = "Tasks")]
    pub(crate) restart_max_attempts: Option<u32>,
    /// Time a task must run for a restart not to count toward the attempt limit
    #[arg(long, value_name = "DURATION", help_heading = "Tasks")]
    pub(crate) restart_window: Option<String>,

    /// Override the image's entrypoint (command and leading arguments)
    #[arg(long, value_name = "COMMAND", help_heading = "Container")]
    pub(crate) entrypoint: Option<String>,
    /// Container hostname
    #[arg(long, value_name = "NAME", help_heading = "Container")]
    pub(crate) hostname: Option<String>,
    /// User to run as: NAME|UID[:GROUP|GID]
    #[arg(short, long, help_heading = "Container")]
    pub(crate) user: Option<String>,
    /// Working directory inside the container
    #[arg(short, long, value_name = "DIR", help_heading = "Container")]
    pub(crate) workdir: Option<String>,
    /// Allocate a TTY
    #[arg(short, long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL", help_heading = "Container")]
    pub(crate) tty: Option<bool>,
    /// Mount the root filesystem read-only
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL", help_heading = "Container")]
    pub(crate) read_only: Option<bool>,
    /// Run an init process that reaps zombies and forwards signals
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL", help_heading = "Container")]
    pub(crate) init: Option<bool>,
    /// Signal to stop the container with
    #[arg(long, value_name = "SIGNAL", help_heading = "Container")]
    pub(crate) stop_signal: Option<String>,
    /// Time to wait for the container to stop before killing it
    #[arg(long, value_name = "DURATION", help_heading = "Container")]
    pub(crate) stop_grace_period: Option<String>,
    /// Add a Linux capability, or ALL
    #[arg(long, value_name = "CAP", help_heading = "Container")]
    pub(crate) cap_add: Vec<String>,
    /// Drop a Linux capability, or ALL
    #[arg(long, value_name = "CAP", help_heading = "Container")]
    pub(crate) cap_drop: Vec<String>,
    /// Logging driver: json-file, local, journald, syslog, fluentd or none
    #[arg(long, value_name = "DRIVER", help_heading = "Container")]
    pub(crate) log_driver: Option<String>,
    /// Logging driver option: max-size=10m, max-file=3
    #[arg(long, value_name = "KEY=VALUE", help_heading = "Container")]
    pub(crate) log_opt: Vec<String>,

    /// CPU limit per task, such as 1.5
    #[arg(long, value_name = "NUMBER", help_heading = "Limits")]
    pub(crate) limit_cpu: Option<String>,
    /// Memory limit per task
    #[arg(long, value_name = "BYTES", help_heading = "Limits")]
    pub(crate) limit_memory: Option<String>,
    /// Maximum number of processes and threads per task; 0 for unlimited
    #[arg(long, value_name = "NUMBER", help_heading = "Limits")]
    pub(crate) limit_pids: Option<u32>,
    /// CPUs to reserve per task
    #[arg(long, value_name = "NUMBER", help_heading = "Limits")]
    pub(crate) reserve_cpu: Option<String>,
    /// Memory to reserve per task
    #[arg(long, value_name = "BYTES", help_heading = "Limits")]
    pub(crate) reserve_memory: Option<String>,
    /// OOM score adjustment, -1000 to 1000
    #[arg(
        long,
        value_name = "NUMBER",
        allow_negative_numbers = true,
        help_heading = "Limits"
    )]
    pub(crate) oom_score_adj: Option<i32>,

    #[command(flatten)]
    pub(crate) health: HealthFlags,
    #[command(flatten)]
    pub(crate) update: UpdateFlags,
    #[command(flatten)]
    pub(crate) rollback: RollbackFlags,

    #[command(flatten)]
    pub(crate) registry_auth: crate::image::registry_auth::RegistryAuth,
    /// Do not limit the tasks to the platforms of the image
    #[arg(long, help_heading = "Container")]
    pub(crate) no_resolve_image: bool,
    // Accepted for Docker compatibility; `spec.rs` rejects any value but the default.
    #[arg(long, hide = true)]
    pub(crate) isolation: Option<String>,
}

/// Endpoint modes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum EndpointMode {
    /// One virtual IP for all tasks
    Vip,
    /// DNS round robin over the tasks' addresses
    Dnsrr,
}

/// Restart conditions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum RestartCondition {
    /// Never
    None,
    /// After a failure
    OnFailure,
    /// Always
    Any,
}

/// What to do when an update fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum FailureAction {
    /// Pause the update
    Pause,
    /// Continue the update
    Continue,
    /// Roll back to the previous configuration
    Rollback,
}

/// Update orders.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Order {
    /// Stop the old task before starting the new one
    StopFirst,
    /// Start the new task before stopping the old one
    StartFirst,
}

/// The `--update-*` or `--rollback-*` flags.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct PolicyFlags<'a> {
    pub(crate) parallelism: Option<u64>,
    pub(crate) delay: Option<&'a str>,
    pub(crate) failure_action: Option<FailureAction>,
    pub(crate) monitor: Option<&'a str>,
    pub(crate) max_failure_ratio: Option<f64>,
    pub(crate) order: Option<Order>,
}

/// Defines the six policy flags, once for updates and once for rollbacks.
macro_rules! policy {
    ($name:ident, $way:literal, $heading:literal) => {
        #[doc = concat!("How tasks are replaced by `", $way, "`.")]
        #[derive(Debug, Default, Clone, Args)]
        pub(crate) struct $name {
            /// Maximum number of tasks replaced at once; 0 for all
            #[arg(id = concat!($way, "-parallelism"), long = concat!($way, "-parallelism"), value_name = "NUMBER", help_heading = $heading)]
            parallelism: Option<u64>,
            /// Delay between batches
            #[arg(id = concat!($way, "-delay"), long = concat!($way, "-delay"), value_name = "DURATION", help_heading = $heading)]
            delay: Option<String>,
            /// Action to take when new tasks fail
            #[arg(id = concat!($way, "-failure-action"), long = concat!($way, "-failure-action"), value_name = "ACTION", help_heading = $heading)]
            failure_action: Option<FailureAction>,
            /// Time to monitor each new task for failure
            #[arg(id = concat!($way, "-monitor"), long = concat!($way, "-monitor"), value_name = "DURATION", help_heading = $heading)]
            monitor: Option<String>,
            /// Fraction of tasks that may fail, 0 to 1
            #[arg(id = concat!($way, "-max-failure-ratio"), long = concat!($way, "-max-failure-ratio"), value_name = "RATIO", help_heading = $heading)]
            max_failure_ratio: Option<f64>,
            /// Order of stopping old tasks and starting new ones
            #[arg(id = concat!($way, "-order"), long = concat!($way, "-order"), value_name = "ORDER", help_heading = $heading)]
            order: Option<Order>,
        }

        impl $name {
            pub(crate) fn policy(&self) -> PolicyFlags<'_> {
                PolicyFlags {
                    parallelism: self.parallelism,
                    delay: self.delay.as_deref(),
                    failure_action: self.failure_action,
                    monitor: self.monitor.as_deref(),
                    max_failure_ratio: self.max_failure_ratio,
                    order: self.order,
                }
            }
        }
    };
}

policy!(UpdateFlags, "update", "Updates");
policy!(RollbackFlags, "rollback", "Rollbacks");
