//! Compose's `depends_on` as a pod annotation, which the scheduler reads.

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
    const ALL: [(Self, &str); 3] = [
        (Self::Started, "service_started"),
        (Self::Healthy, "service_healthy"),
        (Self::Completed, "service_completed_successfully"),
    ];

    /// Parses the name that Compose uses.
    pub fn parse(name: &str) -> Option<Self> {
        let found = Self::ALL.into_iter().find(|(_, known)| *known == name);
        found.map(|(condition, _)| condition)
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
