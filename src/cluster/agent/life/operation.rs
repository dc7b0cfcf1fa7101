//! What an agent does for a pod: values that print as one line.

use std::fmt;
use std::time::Duration;

use orc_base::Time;

use crate::agent::known::Lane;
use crate::agent::probe::track::Purpose;

/// One deed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Makes the sandbox, when there is none.
    MakeSandbox,
    /// Brings the image of a unit here.
    Fetch {
        /// Which.
        unit: String,
    },
    /// Makes the volumes, and writes what has changed in them.
    Furnish,
    /// Makes and starts a container, and runs what is to run after its start.
    Start {
        /// Of which unit.
        unit: String,
        /// Its number.
        number: u32,
        /// How long to wait after its end.
        wait: Duration,
    },
    /// Runs what is to run before the end, asks the program to end, and kills it when it does not in time.
    Stop {
        /// Of which unit.
        unit: String,
        /// The container.
        id: String,
        /// When it is killed.
        until: Time,
        /// Whether it starts again, however it ends.
        again: bool,
    },
    /// Ends a program at once.
    Kill {
        /// Of which unit.
        unit: String,
        /// The container.
        id: String,
    },
    /// Looks at a container.
    Probe {
        /// Of which unit.
        unit: String,
        /// The container.
        id: String,
        /// For what.
        purpose: Purpose,
    },
    /// Removes an attempt that nobody asks for any more.
    Remove {
        /// Of which unit.
        unit: String,
        /// Its number.
        number: u32,
        /// The container.
        id: String,
    },
    /// Change the limits of a running container.
    Resize {
        unit: String,
        id: String,
        resources: Box<orc_host::container::Resources>,
    },
    /// Removes the sandbox; what ended in it stays to be looked at.
    Release,
    /// Removes all containers, the sandbox and the volumes.
    Clear,
    /// Deletes the pod's object: nothing of it is left here.
    Delete,
}

impl Operation {
    /// Where it works.
    pub(crate) fn place(&self) -> Lane {
        match self {
            Self::MakeSandbox | Self::Release | Self::Clear => Lane::Sandbox,
            Self::Furnish => Lane::Volumes,
            Self::Fetch { unit } => Lane::Image(unit.clone()),
            Self::Start { unit, .. } | Self::Stop { unit, .. } => Lane::Unit(unit.clone()),
            Self::Kill { id, .. } | Self::Resize { id, .. } | Self::Remove { id, .. } => {
                Lane::Rest(id.clone())
            }
            Self::Probe { id, purpose, .. } => Lane::Probe(id.clone(), *purpose),
            Self::Delete => Lane::Object,
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MakeSandbox => f.write_str("create sandbox"),
            Self::Fetch { unit } => write!(f, "pull image for {unit}"),
            Self::Start { unit, number, wait } => {
                write!(f, "start {unit} #{number}")?;
                match wait.as_secs() {
                    0 => Ok(()),
                    seconds => write!(f, ", restart delay {seconds}s"),
                }
            }
            Self::Stop { unit, again, .. } => {
                let verb = if *again { "restart" } else { "stop" };
                write!(f, "{verb} {unit}")
            }
            Self::Resize { unit, .. } => write!(f, "resize {unit}"),
            Self::Kill { unit, .. } => write!(f, "kill {unit}"),
            Self::Probe { unit, purpose, .. } => {
                write!(f, "probe {unit} {}", purpose.name().to_lowercase())
            }
            Self::Remove { unit, number, .. } => write!(f, "remove {unit} #{number}"),
            Self::Furnish => f.write_str("set up volumes"),
            Self::Release => f.write_str("release sandbox"),
            Self::Clear => f.write_str("clean up pod"),
            Self::Delete => f.write_str("delete Pod object"),
        }
    }
}

/// An operation and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Step {
    /// What is done.
    pub(crate) operation: Operation,
    /// Why, in few words.
    pub(crate) cause: String,
}

/// `start web #1, then wait 10 s  (it ended with 1)`.
impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}  ({})", self.operation, self.cause)
    }
}

/// What was decided about a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Decision {
    /// To be done now, all at the same time.
    pub(crate) steps: Vec<Step>,
    /// When to look again although nothing changes.
    pub(crate) again: Option<Time>,
    /// Nothing of the pod is left, here or in the cluster.
    pub(crate) over: bool,
}

impl Decision {
    /// Adds an operation.
    pub(crate) fn push(&mut self, operation: Operation, cause: impl Into<String>) {
        self.steps.push(Step {
            operation,
            cause: cause.into(),
        });
    }

    /// Looks again at `time`, or earlier.
    pub(crate) fn look_again(&mut self, time: Time) {
        self.again = Some(self.again.map_or(time, |before| before.min(time)));
    }
}
