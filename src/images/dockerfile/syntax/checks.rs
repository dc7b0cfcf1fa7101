//! BuildKit's build checks (lint rules) and their configuration.
//!
//! See <https://docs.docker.com/reference/build-checks/>. A violation is a warning. `# check=skip=…` at the
//! top of the file or above an instruction disables rules, and `error=true` makes violations fail the build.

use std::collections::BTreeSet;
use std::fmt;

use orc_base::{Error, Result};

/// A violation of a build check.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Warning {
    /// 0 if it does not apply to a line.
    pub line: usize,
    pub rule: Rule,
    pub message: String,
}

impl Warning {
    pub fn new(line: usize, rule: Rule, message: impl Into<String>) -> Self {
        Self {
            line,
            rule,
            message: message.into(),
        }
    }
}

/// The build checks, named as in BuildKit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Rule {
    ConsistentInstructionCasing,
    CopyIgnoredFile,
    DuplicateStageName,
    ExposeInvalidFormat,
    ExposeProtoCasing,
    /// orc-specific: `# syntax=` names a frontend other than Docker's.
    ForeignSyntax,
    FromAsCasing,
    FromPlatformFlagConstDisallowed,
    InvalidBaseImagePlatform,
    InvalidDefaultArgInFrom,
    InvalidDefinitionDescription,
    JSONArgsRecommended,
    LegacyKeyValueFormat,
    MaintainerDeprecated,
    MultipleInstructionsDisallowed,
    NoEmptyContinuation,
    RedundantTargetPlatform,
    ReservedStageName,
    SecretsUsedInArgOrEnv,
    StageNameCasing,
    UndefinedArgInFrom,
    UndefinedVar,
    /// orc-specific: no `ARG` uses a `--build-arg`.
    UnusedBuildArg,
    WorkdirRelativePath,
}

impl Rule {
    /// Experimental rules run only if explicitly enabled.
    fn is_experimental(self) -> bool {
        self == Self::InvalidDefinitionDescription
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A parsed `check` directive, such as `skip=A,B;error=true;experimental=all`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Checks {
    skip: RuleSet,
    experimental: RuleSet,
    /// Whether a violation fails the build.
    pub error: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum RuleSet {
    #[default]
    None,
    Some(BTreeSet<String>),
    All,
}

impl RuleSet {
    fn parse(text: &str) -> Self {
        match text.trim() {
            "all" => Self::All,
            names => Self::Some(names.split(',').map(|name| name.trim().into()).collect()),
        }
    }

    fn contains(&self, rule: Rule) -> bool {
        match self {
            Self::None => false,
            Self::Some(names) => names.contains(&rule.to_string()),
            Self::All => true,
        }
    }
}

impl Checks {
    /// Parses the value of a `check` directive. Fails on an unknown option.
    pub fn parse(text: &str) -> Result<Self> {
        let mut checks = Self::default();
        for option in text.split(';').filter(|option| !option.trim().is_empty()) {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            match name.trim() {
                "skip" => checks.skip = RuleSet::parse(value),
                "experimental" => checks.experimental = RuleSet::parse(value),
                "error" => {
                    checks.error = match value.trim().to_ascii_lowercase().as_str() {
                        "true" | "1" | "t" => true,
                        "false" | "0" | "f" => false,
                        other => {
                            return Err(Error::invalid(format!(
                                "invalid value `{other}` for `error` in the check directive: expected true or false"
                            )));
                        }
                    }
                }
                other => {
                    return Err(Error::invalid(format!(
                        "unknown option `{other}` in the check directive: expected skip, error or experimental"
                    )));
                }
            }
        }
        Ok(checks)
    }

    /// Parses a `# check=…` in the comments above an instruction.
    pub fn from_comments(comments: &[String]) -> Self {
        let option = |comment: &String| {
            let (name, value) = comment.split_once('=')?;
            let is_check = name.trim().eq_ignore_ascii_case("check");
            is_check
                .then(|| value.split_whitespace().next())?
                .and_then(|value| Self::parse(value).ok())
        };
        comments.iter().find_map(option).unwrap_or_default()
    }

    pub fn is_enabled(&self, rule: Rule) -> bool {
        match rule.is_experimental() {
            true => self.experimental.contains(rule),
            false => !self.skip.contains(rule),
        }
    }
}
