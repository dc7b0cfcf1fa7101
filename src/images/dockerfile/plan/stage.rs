//! Plans one stage, instruction by instruction.

use orc_base::{Error, Result};

use crate::graph::Op;
use crate::plan::lint::StageLinter;
use crate::plan::text::format_instruction;
use crate::plan::walk::{Planner, StageState};
use crate::plan::{copy, run};
use crate::syntax::ast::{Argument, Instruction, Kind, Location};
use crate::syntax::checks::Rule;
use crate::syntax::environment::MAX_VARIABLES;
use crate::syntax::expand::Expander;
use crate::syntax::{paths, ports};

impl Planner<'_, '_> {
    /// Plans stage `index`, whose dependencies must already be planned. Errors name the line.
    pub(crate) fn plan_stage(&mut self, index: usize) -> Result<()> {
        let node = &self.stages.nodes[index];
        let source = &self.stages.dockerfile.source;
        let at_line = |error: Error| source.error_at(node.stage.from.line, &error);
        let mut state = self.initial_state(index, node).map_err(at_line)?;
        let mut linter = StageLinter::default();
        for (instruction, is_trigger) in node.instructions() {
            self.plan_instruction(index, &mut state, &mut linter, instruction, is_trigger)
                .map_err(|error| source.error_at(instruction.location.line, &error))?;
        }
        self.states[index] = Some(state);
        Ok(())
    }

    fn plan_instruction(
        &mut self,
        index: usize,
        state: &mut StageState,
        linter: &mut StageLinter,
        instruction: &Instruction,
        is_trigger: bool,
    ) -> Result<()> {
        let escape = self.stages.dockerfile.directives.escape;
        let location = &instruction.location;
        let config = &state.metadata.config;
        linter.check(config, instruction, self.findings);
        if let Kind::Arg(arguments) = &instruction.kind {
            return self.declare_args(state, location, arguments, escape);
        }
        let environment = state.environment.clone();
        let mut expander = Expander::new(escape, &environment);
        let kind = expander.kind(&instruction.kind)?;
        let text = || format_instruction(location, &environment, escape, is_trigger);
        let unset = std::mem::take(&mut expander.unset);
        match &kind {
            Kind::Run(run) => run::plan(self, index, state, run, expander, location, is_trigger)?,
            Kind::Copy(from) => copy::plan(self, index, state, from, false, location, text())?,
            Kind::Add(from) => copy::plan(self, index, state, from, true, location, text())?,
            Kind::Workdir(path) => self.plan_workdir(index, state, path, location, text())?,
            kind => {
                if let Kind::Env(pairs) = kind {
                    for pair in pairs {
                        state.set(&pair.name, &pair.value)?;
                    }
                }
                if let Kind::Expose(words) = kind {
                    self.check_ports(location, words)?;
                }
                if let Some(line) = state.metadata.apply(kind)? {
                    self.add_history(state, line, true)?;
                }
            }
        }
        self.warn_undefined(state, location, unset);
        Ok(())
    }

    fn declare_args(
        &mut self,
        state: &mut StageState,
        location: &Location,
        arguments: &[Argument],
        escape: char,
    ) -> Result<()> {
        let mut entries = Vec::new();
        for argument in arguments {
            let mut value = self.stages.options.args.get(&argument.name).cloned();
            if value.is_none() {
                let environment = state.environment.clone();
                let mut expander = Expander::new(escape, &environment);
                let default = argument.default.as_ref().map(|text| expander.text(text));
                value = default.transpose()?;
                let unset = std::mem::take(&mut expander.unset);
                self.warn_undefined(state, location, unset);
            }
            let inherited = || self.globals.values.get(&argument.name).map(str::to_owned);
            let value = value.or_else(inherited);
            if let Some(value) = &value {
                state.set(&argument.name, value)?;
            }
            entries.push(match &value {
                Some(value) => format!("{}={value}", argument.name),
                None => argument.name.clone(),
            });
            if state.arguments.len() >= MAX_VARIABLES {
                return Err(Error::exhausted(format!(
                    "too many build arguments (limit {MAX_VARIABLES})"
                )));
            }
            state.arguments.push(Argument {
                name: argument.name.clone(),
                default: value,
            });
        }
        self.add_history(state, format!("ARG {}", entries.join(" ")), true)?;
        Ok(())
    }

    fn plan_workdir(
        &mut self,
        index: usize,
        state: &mut StageState,
        path: &str,
        location: &Location,
        text: String,
    ) -> Result<()> {
        if !state.workdir_set && !path.starts_with('/') {
            let message = format!(
                "Relative workdir \"{path}\" can have unexpected results if the base image changes"
            );
            self.findings
                .add(location, Rule::WorkdirRelativePath, message);
        }
        state.workdir_set = true;
        let config = &mut state.metadata.config;
        let (written, path) = (path, paths::absolute(&config.working_dir, path));
        // As in BuildKit, the config has an absolute path as it is written.
        config.working_dir = if written.starts_with('/') {
            written
        } else {
            &path
        }
        .to_owned();
        let line = format!("WORKDIR {}", config.working_dir);
        let history = self.add_history(state, line, path == "/")?;
        if path != "/" {
            let op = Op::MakeDirectory {
                parent: state.result,
                path,
                user: state.metadata.config.user.clone(),
            };
            self.add_step(index, state, location, text, history, op)?;
        }
        Ok(())
    }

    fn check_ports(&mut self, location: &Location, words: &[String]) -> Result<()> {
        for word in words {
            for (rule, message) in ports::parse(word)?.warnings {
                self.findings.add(location, rule, message);
            }
        }
        Ok(())
    }
}
