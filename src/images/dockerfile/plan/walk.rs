//! The planner's state: that of the current stage, and that shared by all stages.
//!
//! This module has the operations that all instructions use: starting from a base, and adding a history entry
//! or a step. The instructions themselves are planned in `stage`, `run` and `copy`.

use std::collections::BTreeSet;

use orc_base::{Error, Result, spelling};
use orc_host::image::History;
use orc_registry::oci::config::ConfigFile;
use orc_registry::oci::platform::Platform;

use crate::graph::{Bases, Op, Source, Step, StepId, Written};
use crate::plan::arguments::Globals;
use crate::plan::findings::Findings;
use crate::plan::stages::{Origin, ResolvedStage, Stages};
use crate::plan::steps::Steps;
use crate::syntax::apply::Metadata;
use crate::syntax::ast::{Argument, Location};
use crate::syntax::checks::Rule;
use crate::syntax::environment::{Environment, MAX_VARIABLES};
use crate::syntax::paths;

/// The `PATH` of an image that sets none.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The comment of each history entry, as in BuildKit.
const HISTORY_COMMENT: &str = "buildkit.dockerfile.v0";
/// execve(2) limits the environment to a quarter of the stack size limit.
const MAX_ENVIRONMENT_BYTES: usize = 1 << 20;

/// The state of a stage after some of its instructions.
#[derive(Debug, Clone)]
pub(crate) struct StageState {
    pub(crate) metadata: Metadata,
    /// The platform and the history. The runtime config is in `metadata`.
    pub(crate) file: ConfigFile,
    /// The image's environment and the build arguments.
    pub(crate) environment: Environment,
    /// Each `ARG` with its value, in order.
    pub(crate) arguments: Vec<Argument>,
    /// The step that produces the current filesystem. `None` while it is empty.
    pub(crate) result: Option<StepId>,
    pub(crate) platform: Platform,
    /// Whether a `WORKDIR` has been seen.
    pub(crate) workdir_set: bool,
}

/// The state shared by all stages during planning.
pub(crate) struct Planner<'a, 'b> {
    pub(crate) stages: &'b Stages<'a>,
    pub(crate) globals: &'b Globals,
    pub(crate) bases: &'b Bases,
    pub(crate) findings: &'b mut Findings<'a>,
    pub(crate) steps: Steps,
    /// The final state of each planned stage.
    pub(crate) states: Vec<Option<StageState>>,
}

impl StageState {
    /// Sets a variable. Fails if the environment becomes too large for execve(2).
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<()> {
        self.environment.set(name, value);
        if self.environment.count() > MAX_VARIABLES {
            return Err(Error::exhausted(format!(
                "too many environment variables (limit {MAX_VARIABLES})"
            )));
        }
        match self.environment.bytes() > MAX_ENVIRONMENT_BYTES {
            true => Err(Error::exhausted(format!(
                "the environment variables exceed {MAX_ENVIRONMENT_BYTES} bytes, which is too large to start a process"
            ))),
            false => Ok(()),
        }
    }
}

impl Planner<'_, '_> {
    /// The state that stage `index` inherits from its base.
    pub(crate) fn initial_state(
        &mut self,
        index: usize,
        node: &ResolvedStage<'_>,
    ) -> Result<StageState> {
        let mut state = match &node.base {
            Origin::Stage(parent) => {
                let mut state = self.state(*parent)?.clone();
                state.metadata.command_set = false;
                state.metadata.config.on_build.clear();
                state
            }
            Origin::Scratch => self.scratch_state(node),
            Origin::External(source) => self.external_state(index, node, source)?,
        };
        let config = &mut state.metadata.config;
        let inherited = Environment::from_lines(&config.env);
        if inherited.get("PATH").is_none() {
            config.env.push(format!("PATH={DEFAULT_PATH}"));
        }
        for line in &config.env {
            let (name, value) = line.split_once('=').unwrap_or((line, ""));
            if state.environment.get(name).is_none() {
                state.environment.set(name, value);
            }
        }
        self.steps
            .charge(state.environment.bytes() + state.file.history.len() * 64)?;
        Ok(state)
    }

    fn scratch_state(&self, node: &ResolvedStage<'_>) -> StageState {
        let options = self.stages.options;
        let platform = node.platform.as_ref().unwrap_or(options.target_platform());
        let mut metadata = Metadata::default();
        metadata.config.working_dir = "/".into();
        StageState {
            metadata,
            file: ConfigFile {
                architecture: platform.architecture.clone(),
                os: platform.os.clone(),
                variant: platform.variant.clone(),
                ..ConfigFile::default()
            },
            environment: Environment::default(),
            arguments: Vec::new(),
            result: None,
            platform: platform.clone(),
            workdir_set: false,
        }
    }

    fn external_state(
        &mut self,
        index: usize,
        node: &ResolvedStage<'_>,
        source: &Source,
    ) -> Result<StageState> {
        let mut state = self.scratch_state(node);
        let name = match source {
            Source::Image { reference, .. } => reference.clone(),
            Source::Context(name) => name.clone().unwrap_or_default(),
        };
        match (self.bases.get(source), source) {
            (Some(file), _) => self.inherit_config(&mut state, node, &name, file),
            (None, Source::Context(_)) => {}
            (None, Source::Image { .. }) => {
                return Err(Error::internal(format!(
                    "the image config of {name} was not resolved"
                )));
            }
        }
        let step = Step {
            stage: node.label.clone(),
            position: None,
            text: format!("FROM {name}"),
            line: node.stage.from.line,
            history: None,
            op: Op::Source(source.clone()),
            written: Written::default(),
        };
        state.result = Some(self.steps.add_base(index, step, source)?);
        Ok(state)
    }

    fn inherit_config(
        &mut self,
        state: &mut StageState,
        node: &ResolvedStage<'_>,
        name: &str,
        file: &ConfigFile,
    ) {
        let actual = file.platform();
        let expected = state.platform.normalised();
        let same = (&actual.os, &actual.architecture) == (&expected.os, &expected.architecture);
        if !same && !file.architecture.is_empty() {
            let message = format!(
                "Base image {name} was pulled with platform \"{actual}\", expected \"{expected}\" for current build"
            );
            self.findings
                .add(&node.stage.from, Rule::InvalidBaseImagePlatform, message);
        }
        state.metadata.config = file.config.clone();
        state.metadata.config.on_build.clear();
        state.metadata.author.clone_from(&file.author);
        state.file = ConfigFile {
            diff_ids: Vec::new(),
            ..file.clone()
        };
        let working_dir = &mut state.metadata.config.working_dir;
        if !working_dir.is_empty() && !working_dir.starts_with('/') {
            *working_dir = paths::absolute("/", working_dir);
        }
    }

    /// The final state of a stage that is already planned.
    pub(crate) fn state(&self, index: usize) -> Result<&StageState> {
        let state = self.states.get(index).and_then(Option::as_ref);
        state.ok_or_else(|| Error::internal(format!("stage {index} has not been planned yet")))
    }

    /// The step that produces the filesystem of `origin`. `None` if it is empty.
    pub(crate) fn step_for(&mut self, origin: &Origin, line: usize) -> Result<Option<StepId>> {
        match origin {
            Origin::Scratch => Ok(None),
            Origin::Stage(parent) => Ok(self.state(*parent)?.result),
            Origin::External(source) => self.steps.add_source(source, line).map(Some),
        }
    }

    /// Appends a history entry and returns its index.
    pub(crate) fn add_history(
        &mut self,
        state: &mut StageState,
        line: String,
        empty_layer: bool,
    ) -> Result<usize> {
        self.steps.charge(line.len() + 64)?;
        state.file.history.push(History {
            created_by: line,
            comment: HISTORY_COMMENT.into(),
            empty_layer,
            ..History::default()
        });
        Ok(state.file.history.len() - 1)
    }

    /// Warns about unset variables that no `ARG` declares.
    pub(crate) fn warn_undefined(
        &mut self,
        state: &StageState,
        location: &Location,
        unset: BTreeSet<String>,
    ) {
        for name in unset {
            if self.findings.is_full() {
                return;
            }
            if state.arguments.iter().any(|argument| argument.name == name) {
                continue;
            }
            let others = state.environment.names();
            let suggestion = spelling::nearest(&name, others.filter(|other| **other != *name));
            let hint = suggestion
                .map(|suggestion| format!(" (did you mean ${suggestion}?)"))
                .unwrap_or_default();
            let message = format!("Usage of undefined variable '${name}'{hint}");
            self.findings.add(location, Rule::UndefinedVar, message);
        }
    }

    /// Adds a step, whose result becomes the stage's filesystem.
    pub(crate) fn add_step(
        &mut self,
        index: usize,
        state: &mut StageState,
        location: &Location,
        text: String,
        history: usize,
        op: Op,
    ) -> Result<()> {
        let step = Step {
            stage: self.stages.nodes[index].label.clone(),
            position: None,
            text,
            line: location.line,
            history: Some(history),
            written: written(state, location, &op),
            op,
        };
        state.result = Some(self.steps.push(index, step)?);
        Ok(())
    }
}

fn written(state: &StageState, location: &Location, op: &Op) -> Written {
    let (environment, is_run) = (&state.environment, matches!(op, Op::Run(_)));
    let references = location.text.split('$').skip(1).filter(|_| !is_run);
    let names: BTreeSet<&str> = references
        .filter_map(|rest| {
            let mut words = rest
                .trim_start_matches('{')
                .split(|c: char| !c.is_alphanumeric() && c != '_');
            words.next()
        })
        .collect();
    let entry = |name: &&str| Some(format!("{name}={}", environment.get(name)?));
    let arguments = state.arguments.iter().filter(|argument| {
        (is_run || names.contains(argument.name.as_str()))
            && argument.default.is_some()
            && argument.default.as_deref() == environment.get(&argument.name)
    });
    Written {
        text: location.text.clone(),
        variables: names.iter().filter_map(entry).collect(),
        arguments: arguments.map(|argument| argument.name.clone()).collect(),
    }
}
