//! Compose's `depends_on` as a pod annotation, which the scheduler reads.

use std::fmt;
use std::str::FromStr;

/// The container label that Compose sets: a comma-separated list of items such as `db:service_healthy:false`.
const DEPENDS_ON: &str = "com.docker.compose.depends_on";

/// The state that a dependency must reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// A task is running.
    Started,
    /// A task is ready.
    Healthy,
    /// A task has exited with code 0.
    Completed,
}

impl Condition {
    /// The name that Compose uses.
    fn name(self) -> &'static str {
        match self {
            Self::Started => "service_started",
            Self::Healthy => "service_healthy",
            Self::Completed => "service_completed_successfully",
        }
    }

    fn parse(name: &str) -> Option<Self> {
        let all = [Self::Started, Self::Healthy, Self::Completed];
        all.into_iter().find(|condition| condition.name() == name)
    }
}

/// A service that a pod waits for, written as `shop_db:service_healthy`.
#[derive(Debug, Clone)]
pub struct Dependency {
    pub service: String,
    pub condition: Condition,
}

impl Dependency {
    /// For example, `shop_db to be healthy`.
    pub fn describe(&self) -> String {
        let goal = match self.condition {
            Condition::Started => "to start",
            Condition::Healthy => "to be healthy",
            Condition::Completed => "to complete successfully",
        };
        format!("{} {goal}", self.service)
    }
}

impl FromStr for Dependency {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (service, condition) = text.split_once(':').ok_or("expected SERVICE:CONDITION")?;
        Ok(Self {
            service: service.to_owned(),
            condition: Condition::parse(condition).ok_or("unknown condition")?,
        })
    }
}

impl fmt::Display for Dependency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.service, self.condition.name())
    }
}

/// Builds the annotation from the labels of a container in `stack`. Returns `None` if it has no dependencies.
pub fn annotation(
    labels: &std::collections::BTreeMap<String, String>,
    stack: &str,
) -> Option<String> {
    let dependencies = labels.get(DEPENDS_ON)?.split(',').filter_map(|text| {
        let (name, rest) = text.split_once(':')?;
        let condition = rest.split(':').next()?;
        Condition::parse(condition)?;
        Some(format!("{stack}_{name}:{condition}"))
    });
    let dependencies: Vec<String> = dependencies.collect();
    (!dependencies.is_empty()).then(|| dependencies.join(","))
}
