//! Lint rules and the warnings they produce.

use std::fmt;

use orc_base::spelling;

use crate::yaml::node::Span;

/// Further warnings are dropped.
pub(crate) const MAX_WARNINGS: usize = 10_000;

/// The lint rules, in the order of the documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// An anchor that no alias references.
    UnusedAnchor,
    /// A key that shadows a value merged with `<<`.
    ShadowedMerge,
    /// An override file repeats a value from an earlier file.
    RepeatedOverride,
    /// A variable that is set in two places.
    ShadowedVariable,
    /// A port published on all host addresses.
    OpenPort,
    /// A host port published by two containers.
    DuplicatePort,
    /// An image without a tag, or with `latest`.
    FloatingTag,
    /// A `service_healthy` dependency on a service without a healthcheck.
    MissingHealthcheck,
    /// A dependency that waits only for a job to start, not to complete.
    JobNotAwaited,
    /// A `service_completed_successfully` dependency on a service that always restarts.
    RestartingJob,
    /// `container_name` combined with a replica count.
    ScaledContainerName,
    /// The obsolete top-level `version` key.
    ObsoleteVersion,
    /// A bind mount whose source does not exist.
    MissingBindSource,
    /// A plaintext secret in a Compose file.
    PlaintextSecret,
    /// An unknown rule name in `x-orc-lint`.
    UnknownRule,
}

impl Rule {
    pub const ALL: [Self; 15] = [
        Self::UnusedAnchor,
        Self::ShadowedMerge,
        Self::RepeatedOverride,
        Self::ShadowedVariable,
        Self::OpenPort,
        Self::DuplicatePort,
        Self::FloatingTag,
        Self::MissingHealthcheck,
        Self::JobNotAwaited,
        Self::RestartingJob,
        Self::ScaledContainerName,
        Self::ObsoleteVersion,
        Self::MissingBindSource,
        Self::PlaintextSecret,
        Self::UnknownRule,
    ];

    /// The name used in output and in `x-orc-lint`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::UnusedAnchor => "unused-anchor",
            Self::ShadowedMerge => "shadowed-merge",
            Self::RepeatedOverride => "repeated-override",
            Self::ShadowedVariable => "shadowed-variable",
            Self::OpenPort => "open-port",
            Self::DuplicatePort => "duplicate-port",
            Self::FloatingTag => "floating-tag",
            Self::MissingHealthcheck => "missing-healthcheck",
            Self::JobNotAwaited => "started-job",
            Self::RestartingJob => "endless-job",
            Self::ScaledContainerName => "fixed-name",
            Self::ObsoleteVersion => "obsolete-version",
            Self::MissingBindSource => "missing-bind",
            Self::PlaintextSecret => "plain-secret",
            Self::UnknownRule => "unknown-rule",
        }
    }

    /// Explains why the rule exists.
    pub fn rationale(self) -> &'static str {
        match self {
            Self::UnusedAnchor => "the anchor is never referenced, so editing it has no effect",
            Self::ShadowedMerge => {
                "`<<` is a shallow merge: a local key replaces the entire value from the alias"
            }
            Self::RepeatedOverride => {
                "an earlier file sets the same value; it is easy to change one and forget the other"
            }
            Self::ShadowedVariable => {
                "only one value takes effect, so editing the other does nothing"
            }
            Self::OpenPort => {
                "anyone who can reach the host can reach the port, which bypasses most host firewall rules"
            }
            Self::DuplicatePort => {
                "only one container can bind a host port; the second fails to start"
            }
            Self::FloatingTag => "the tag moves over time, so two hosts may run different images",
            Self::MissingHealthcheck => {
                "without a healthcheck the service never becomes healthy, so its dependents never start"
            }
            Self::JobNotAwaited => "the dependent service may start before the job has completed",
            Self::RestartingJob => {
                "a service that always restarts never completes, so its dependents never start"
            }
            Self::ScaledContainerName => {
                "container names must be unique, so the service cannot scale beyond one replica"
            }
            Self::ObsoleteVersion => "`version` is obsolete and ignored",
            Self::MissingBindSource => {
                "a missing bind source is either created as an empty root-owned directory or rejected"
            }
            Self::PlaintextSecret => {
                "anyone who can read the file or its history, or `inspect` the container, can read the secret"
            }
            Self::UnknownRule => "ignoring an unknown rule has no effect",
        }
    }

    /// Looks up a rule by name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|rule| rule.as_str() == name)
    }

    /// Suggests the closest rule name for a misspelling.
    pub(crate) fn nearest(name: &str) -> Option<&'static str> {
        spelling::nearest(name, Self::ALL.iter().map(|rule| rule.as_str()))
    }
}

/// One violation of a lint rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    pub rule: Rule,
    /// The file's display name.
    pub file: String,
    /// 1-based.
    pub line: u32,
    /// 1-based.
    pub column: u32,
    /// The key path, such as `services.web.ports[0]`, or the variable name in an env file.
    pub path: String,
    /// Describes the problem.
    pub message: String,
    /// The suggested fix.
    pub fix: String,
    /// The affected service, whose own `x-orc-lint` settings apply.
    pub(crate) service: Option<String>,
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            file,
            line,
            column,
            path,
            message,
            fix,
            ..
        } = self;
        let (rule, rationale) = (self.rule.as_str(), self.rule.rationale());
        writeln!(f, "{file}:{line}:{column}: {rule}: {path}: {message}")?;
        writeln!(f, "    why: {rationale}")?;
        writeln!(f, "    fix: {fix}")
    }
}

/// Collects warnings.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) warnings: Vec<Warning>,
    /// The service being checked; recorded in each new warning.
    pub(crate) service: Option<String>,
}

impl Report {
    pub(crate) fn add(
        &mut self,
        rule: Rule,
        span: &Span,
        path: impl fmt::Display,
        message: impl Into<String>,
        fix: impl Into<String>,
    ) {
        if self.warnings.len() >= MAX_WARNINGS {
            return;
        }
        self.warnings.push(Warning {
            rule,
            file: span.file_name().unwrap_or("compose").to_owned(),
            line: span.line,
            column: span.column,
            path: path.to_string(),
            message: message.into(),
            fix: fix.into(),
            service: self.service.clone(),
        });
    }
}
