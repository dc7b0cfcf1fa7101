//! What can be typed after `service create` and `service update` alike: one row a flag, in Docker's words.
//!
//! Only what was typed; `spec.rs` says what it means. A switch that was given no value is on.

use clap::{Args, ValueEnum};

use crate::cli::health_flags::HealthFlags;

/// Flags of `create` and `update` alike.
#[derive(Debug, Default, Clone, Args)]
pub(crate) struct ServiceFlags {
    /// How many tasks
    #[arg(long, value_name = "NUMBER", help_heading = "Tasks")]
    pub(crate) replicas: Option<u64>,
    /// At most so many tasks on one node; 0 is no limit
    #[arg(long, value_name = "NUMBER", help_heading = "Tasks")]
    pub(crate) replicas_max_per_node: Option<u64>,
    /// How many tasks of a job run at once
    #[arg(long, value_name = "NUMBER", help_heading = "Tasks")]
    pub(crate) max_concurrent: Option<u64>,
    /// What its name stands for
    #[arg(long, value_name = "MODE", help_heading = "Tasks")]
    pub(crate) endpoint_mode: Option<EndpointMode>,
    /// When a task that ended starts again
    #[arg(long, value_name = "CONDITION", help_heading = "Tasks")]
    pub(crate) restart_condition: Option<Condition>,
    /// The pause before it starts again
    #[arg(long, value_name = "DURATION", help_heading = "Tasks")]
    pub(crate) restart_delay: Option<String>,
    /// How often it starts again at most
    #[arg(long, value_name = "NUMBER", help_heading = "Tasks")]
    pub(crate) restart_max_attempts: Option<u32>,
    /// Starts that lasted so long do not count
    #[arg(long, value_name = "DURATION", help_heading = "Tasks")]
    pub(crate) restart_window: Option<String>,

    /// Program to run instead of the image's entry point, with its first arguments
    #[arg(long, value_name = "COMMAND", help_heading = "Container")]
    pub(crate) entrypoint: Option<String>,
    /// Its host name
    #[arg(long, value_name = "NAME", help_heading = "Container")]
    pub(crate) hostname: Option<String>,
    /// User to run as: NAME|UID[:GROUP|GID]
    #[arg(short, long, help_heading = "Container")]
    pub(crate) user: Option<String>,
    /// Directory to start in
    #[arg(short, long, value_name = "DIR", help_heading = "Container")]
    pub(crate) workdir: Option<String>,
    /// Give it a terminal
    #[arg(short, long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL", help_heading = "Container")]
    pub(crate) tty: Option<bool>,
    /// The root file system cannot be written
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL", help_heading = "Container")]
    pub(crate) read_only: Option<bool>,
    /// A first process that reaps orphans and passes signals on
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL", help_heading = "Container")]
    pub(crate) init: Option<bool>,
    /// Signal that asks it to end
    #[arg(long, value_name = "SIGNAL", help_heading = "Container")]
    pub(crate) stop_signal: Option<String>,
    /// How long it may take to end
    #[arg(long, value_name = "DURATION", help_heading = "Container")]
    pub(crate) stop_grace_period: Option<String>,
    /// A further capability, or ALL
    #[arg(long, value_name = "CAP", help_heading = "Container")]
    pub(crate) cap_add: Vec<String>,
    /// A capability less, or ALL
    #[arg(long, value_name = "CAP", help_heading = "Container")]
    pub(crate) cap_drop: Vec<String>,
    /// Where its output is kept: local, json-file or none
    #[arg(long, value_name = "DRIVER", help_heading = "Container")]
    pub(crate) log_driver: Option<String>,
    /// max-size=10m, max-file=3
    #[arg(long, value_name = "KEY=VALUE", help_heading = "Container")]
    pub(crate) log_opt: Vec<String>,

    /// Processors that a task may use, such as 1.5
    #[arg(long, value_name = "NUMBER", help_heading = "Limits")]
    pub(crate) limit_cpu: Option<String>,
    /// Memory that a task may use
    #[arg(long, value_name = "BYTES", help_heading = "Limits")]
    pub(crate) limit_memory: Option<String>,
    /// Processes and threads that a task may have; 0 is no limit
    #[arg(long, value_name = "NUMBER", help_heading = "Limits")]
    pub(crate) limit_pids: Option<u32>,
    /// Processors that are kept for a task
    #[arg(long, value_name = "NUMBER", help_heading = "Limits")]
    pub(crate) reserve_cpu: Option<String>,
    /// Memory that is kept for a task
    #[arg(long, value_name = "BYTES", help_heading = "Limits")]
    pub(crate) reserve_memory: Option<String>,
    /// How soon the kernel kills it when memory is out, -1000 to 1000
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
    pub(crate) registry_auth: crate::cli::registry_auth::RegistryAuth,
    // Nodes ask the registry themselves.
    #[arg(long, hide = true)]
    no_resolve_image: bool,
    // `spec.rs` refuses anything but the one that there is.
    #[arg(long, hide = true)]
    pub(crate) isolation: Option<String>,
}

/// What a service's name stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum EndpointMode {
    /// One address in front of all tasks
    Vip,
    /// The addresses of the tasks
    Dnsrr,
}

/// When a task that ended starts again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Condition {
    /// Never
    None,
    /// After a failure
    OnFailure,
    /// Always
    Any,
}

/// What happens when tasks that are replaced fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum FailureAction {
    /// It stops there
    Pause,
    /// It goes on
    Continue,
    /// The service becomes what it was before
    Rollback,
}

/// Which task is there first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Order {
    /// The old one ends, then the new one starts
    StopFirst,
    /// The new one starts, then the old one ends
    StartFirst,
}

/// How tasks are replaced, as typed.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Policy<'a> {
    pub(crate) parallelism: Option<u64>,
    pub(crate) delay: Option<&'a str>,
    pub(crate) failure_action: Option<FailureAction>,
    pub(crate) monitor: Option<&'a str>,
    pub(crate) max_failure_ratio: Option<f64>,
    pub(crate) order: Option<Order>,
}

/// The same six flags for the way forth and the way back.
macro_rules! policy {
    ($name:ident, $way:literal, $heading:literal) => {
        #[doc = concat!("How tasks are replaced by `", $way, "`.")]
        #[derive(Debug, Default, Clone, Args)]
        pub(crate) struct $name {
            /// How many tasks are replaced at once; 0 is all
            #[arg(id = concat!($way, "-parallelism"), long = concat!($way, "-parallelism"), value_name = "NUMBER", help_heading = $heading)]
            parallelism: Option<u64>,
            /// The pause between two lots
            #[arg(id = concat!($way, "-delay"), long = concat!($way, "-delay"), value_name = "DURATION", help_heading = $heading)]
            delay: Option<String>,
            /// What happens when new tasks fail
            #[arg(id = concat!($way, "-failure-action"), long = concat!($way, "-failure-action"), value_name = "ACTION", help_heading = $heading)]
            failure_action: Option<FailureAction>,
            /// How long a new task is watched
            #[arg(id = concat!($way, "-monitor"), long = concat!($way, "-monitor"), value_name = "DURATION", help_heading = $heading)]
            monitor: Option<String>,
            /// Which share of the tasks may fail, 0 to 1
            #[arg(id = concat!($way, "-max-failure-ratio"), long = concat!($way, "-max-failure-ratio"), value_name = "RATIO", help_heading = $heading)]
            max_failure_ratio: Option<f64>,
            /// Which task is there first
            #[arg(id = concat!($way, "-order"), long = concat!($way, "-order"), value_name = "ORDER", help_heading = $heading)]
            order: Option<Order>,
        }

        impl $name {
            /// What was typed.
            pub(crate) fn policy(&self) -> Policy<'_> {
                Policy {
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
