//! Resolves the dependency graph of the stages: each stage's base, the stages and images that it reads from,
//! and the stages that the target needs.
//!
//! A stage can depend only on earlier stages, so the graph has no cycles.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result, spelling};
use orc_notation::reference::Reference;
use orc_registry::oci::platform::Platform;

use crate::graph::{Bases, Source};
use crate::plan::arguments::{self, Globals};
use crate::plan::findings::Findings;
use crate::plan::options::PlanOptions;
use crate::syntax::ast::{CopyArgs, Dockerfile, Instruction, Kind, RawMount, Stage};
use crate::syntax::checks::Rule;
use crate::syntax::mount;
use crate::syntax::parse;
use crate::syntax::paths;

/// The origin of a stage's base or of copied files.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Origin {
    Scratch,
    /// An earlier stage, by index.
    Stage(usize),
    /// An image or a build context.
    External(Source),
}

/// A stage with its base resolved.
#[derive(Debug)]
pub(crate) struct ResolvedStage<'a> {
    pub(crate) stage: &'a Stage,
    /// The stage's name, or a label such as `stage-1`.
    pub(crate) label: String,
    pub(crate) base: Origin,
    /// The value of `--platform`, if specified.
    pub(crate) platform: Option<Platform>,
    /// The `ONBUILD` triggers of the base, which run before the stage's own instructions.
    pub(crate) triggers: Vec<Instruction>,
    /// Whether a named build context overrides this stage.
    pub(crate) replaced: bool,
}

impl ResolvedStage<'_> {
    /// The stage's instructions, triggers first, each paired with whether it is a trigger.
    pub(crate) fn instructions(&self) -> impl Iterator<Item = (&Instruction, bool)> {
        let own = if self.replaced {
            &[][..]
        } else {
            &self.stage.instructions[..]
        };
        let triggers = self.triggers.iter().map(|trigger| (trigger, true));
        triggers.chain(own.iter().map(|instruction| (instruction, false)))
    }
}

/// The stage graph.
pub(crate) struct Stages<'a> {
    pub(crate) dockerfile: &'a Dockerfile,
    pub(crate) options: &'a PlanOptions,
    pub(crate) nodes: Vec<ResolvedStage<'a>>,
    /// The index of the target stage.
    pub(crate) target: usize,
    /// The stages that the target depends on, including itself.
    pub(crate) needed: BTreeSet<usize>,
}

/// How a build depends on an external source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Requirement {
    /// Whether the source is the base of a stage, so that planning needs its config.
    pub needs_config: bool,
    /// The first line that refers to the source.
    pub line: usize,
}

impl<'a> Stages<'a> {
    /// Resolves each stage's base and finds the needed stages, taking the triggers in `bases` into account.
    pub(crate) fn resolve(
        dockerfile: &'a Dockerfile,
        options: &'a PlanOptions,
        globals: &Globals,
        bases: &Bases,
        findings: &mut Findings<'_>,
    ) -> Result<Self> {
        let mut stages = Self {
            dockerfile,
            options,
            nodes: Vec::new(),
            target: 0,
            needed: BTreeSet::new(),
        };
        for stage in &dockerfile.stages {
            let node = stages.resolve_stage(stage, globals, bases, findings)?;
            stages.nodes.push(node);
        }
        stages.target = stages.find_target()?;
        stages.mark_needed(stages.target)?;
        if options.all_stages && options.target.is_none() {
            (0..stages.nodes.len()).try_for_each(|index| stages.mark_needed(index))?;
        }
        Ok(stages)
    }

    fn resolve_stage(
        &self,
        stage: &'a Stage,
        globals: &Globals,
        bases: &Bases,
        findings: &mut Findings<'_>,
    ) -> Result<ResolvedStage<'a>> {
        let index = self.nodes.len();
        let location = &stage.from;
        let at_line = |error: Error| self.dockerfile.source.error_at(location.line, &error);
        let base =
            arguments::expand_in_from(&stage.base, location, self.dockerfile, globals, findings)?;
        if base.text.is_empty() {
            let hint = arguments::suggest_for_unset(&base.unset, globals);
            let message = format!("base image name `{}` is empty{hint}", stage.base);
            return Err(at_line(Error::invalid(message)));
        }
        let platform = self.resolve_platform(stage, globals, findings)?;
        let override_context = stage
            .name
            .as_deref()
            .and_then(|name| self.find_context(name));
        let base = match &override_context {
            Some(context) => Origin::External(context.clone()),
            None => self
                .resolve_base(&base.text, platform.as_ref())
                .map_err(at_line)?,
        };
        let triggers = self.parse_triggers(&base, bases).map_err(at_line)?;
        let label = stage
            .name
            .clone()
            .unwrap_or_else(|| format!("stage-{index}"));
        Ok(ResolvedStage {
            stage,
            label,
            base,
            platform,
            triggers: triggers
                .into_iter()
                .map(|trigger| at_from_line(trigger, stage))
                .collect(),
            replaced: override_context.is_some(),
        })
    }

    fn resolve_platform(
        &self,
        stage: &Stage,
        globals: &Globals,
        findings: &mut Findings<'_>,
    ) -> Result<Option<Platform>> {
        let Some(text) = &stage.platform else {
            return Ok(None);
        };
        let location = &stage.from;
        let expanded =
            arguments::expand_in_from(text, location, self.dockerfile, globals, findings)?;
        let at_line = |error: Error| self.dockerfile.source.error_at(location.line, &error);
        if expanded.text.is_empty() {
            let hint = arguments::suggest_for_unset(&expanded.unset, globals);
            let message = format!("`--platform={text}` is empty{hint}");
            return Err(at_line(Error::invalid(message)));
        }
        let platform: Platform = expanded.text.parse().map_err(|error: Error| {
            let hint = arguments::suggest_for_unset(&expanded.unset, globals);
            at_line(Error::new(error.kind(), format!("{error}{hint}")))
        })?;
        if expanded.used.is_empty() && expanded.unset.is_empty() {
            let name = stage.name.as_deref().unwrap_or_default();
            let is_in_stage_name =
                name.contains(&platform.os) || name.contains(&platform.architecture);
            if !is_in_stage_name {
                let message = format!(
                    "FROM --platform flag should not use constant value \"{}\"",
                    expanded.text
                );
                findings.add(location, Rule::FromPlatformFlagConstDisallowed, message);
            }
        }
        let only_target = expanded.used.iter().eq(["TARGETPLATFORM"]) && expanded.unset.is_empty();
        if only_target && globals.values.get("TARGETPLATFORM") == Some(&expanded.text) {
            let message = format!(
                "Setting platform to predefined {text} in FROM is redundant as this is the default behavior"
            );
            findings.add(location, Rule::RedundantTargetPlatform, message);
        }
        Ok(Some(platform))
    }

    fn resolve_base(&self, name: &str, platform: Option<&Platform>) -> Result<Origin> {
        if let Some(index) = self.find_by_name(name) {
            return Ok(Origin::Stage(index));
        }
        self.resolve_external(name, platform)
    }

    /// The last stage with this name among those resolved so far.
    fn find_by_name(&self, name: &str) -> Option<usize> {
        let lower = name.to_ascii_lowercase();
        let has_name = |node: &ResolvedStage<'_>| node.stage.name.as_deref() == Some(&lower);
        self.nodes.iter().rposition(has_name)
    }

    fn resolve_external(&self, name: &str, platform: Option<&Platform>) -> Result<Origin> {
        if name == "scratch" {
            return Ok(Origin::Scratch);
        }
        if let Some(context) = self.find_context(name) {
            return Ok(Origin::External(context));
        }
        orc_notation::reference::refuse_login(name)?;
        if let Err(error) = Reference::parse(name) {
            return Err(match self.hint(name) {
                Some(hint) => Error::invalid(format!(
                    "`{name}` is neither an earlier stage nor a valid image reference; {hint}"
                )),
                None => error,
            });
        }
        let platform = platform.unwrap_or(self.options.target_platform());
        Ok(Origin::External(Source::Image {
            reference: name.into(),
            platform: platform.clone(),
        }))
    }

    /// The named build context that matches `name`, or its familiar form as an image reference.
    fn find_context(&self, name: &str) -> Option<Source> {
        let familiar = Reference::parse(name).map(|reference| reference.familiar());
        let familiar = familiar.unwrap_or_default();
        let short = familiar.strip_suffix(":latest").unwrap_or(&familiar);
        let contexts = &self.options.contexts;
        let found = [name, &familiar, short]
            .into_iter()
            .find(|name| contexts.contains(*name));
        found.map(|name| Source::Context(Some(name.into())))
    }

    fn hint(&self, name: &str) -> Option<String> {
        let stages = self
            .dockerfile
            .stages
            .iter()
            .filter_map(|stage| stage.name.as_deref());
        let known = stages.chain(self.options.contexts.iter().map(String::as_str));
        let suggestion = spelling::nearest(&name.to_ascii_lowercase(), known)?;
        Some(format!("did you mean the stage or context `{suggestion}`?"))
    }

    /// The `ONBUILD` triggers of `base`.
    fn parse_triggers(&self, base: &Origin, bases: &Bases) -> Result<Vec<Instruction>> {
        let stage_triggers = |index: &usize| {
            let node = &self.nodes[*index];
            let instructions = node.stage.instructions.iter().filter(|_| !node.replaced);
            instructions.filter_map(|instruction| match &instruction.kind {
                Kind::OnBuild(text) => Some(text),
                _ => None,
            })
        };
        let texts: Vec<&String> = match base {
            Origin::Scratch => Vec::new(),
            Origin::External(source) => {
                let configs = bases.get(source).into_iter();
                configs.flat_map(|file| &file.config.on_build).collect()
            }
            Origin::Stage(index) => stage_triggers(index).collect(),
        };
        let read = |text: &String| {
            parse::instruction(text).map_err(|error| {
                error.within(format!(
                    "invalid trigger `ONBUILD {text}` in the base image"
                ))
            })
        };
        texts.into_iter().map(read).collect()
    }

    fn find_target(&self) -> Result<usize> {
        let Some(target) = &self.options.target else {
            return Ok(self.nodes.len() - 1);
        };
        if let Some(index) = self.find_by_name(target) {
            return Ok(index);
        }
        if let Some(index) = target
            .parse()
            .ok()
            .filter(|index| *index < self.nodes.len())
        {
            return Ok(index);
        }
        let names = || {
            self.dockerfile
                .stages
                .iter()
                .filter_map(|stage| stage.name.as_deref())
        };
        let hint = match spelling::nearest(&target.to_ascii_lowercase(), names()) {
            Some(suggestion) => format!(", did you mean `{suggestion}`?"),
            None if names().next().is_none() => "; it has no named stages".into(),
            None => format!(
                "; available stages: {}",
                names().collect::<Vec<_>>().join(" ")
            ),
        };
        let name = &self.dockerfile.source.name;
        Err(Error::not_found(format!(
            "target stage `{target}` not found in {name}{hint}"
        )))
    }

    /// Resolves the value of a `--from` or `from=` in stage `index`.
    pub(crate) fn resolve_from(&self, index: usize, name: &str) -> Result<Origin> {
        if let Ok(number) = name.parse::<usize>() {
            return match (number < index, index) {
                (true, _) => Ok(Origin::Stage(number)),
                (false, 0) => Err(Error::invalid(
                    "invalid stage index: this is the first stage",
                )),
                (false, _) => Err(Error::invalid(format!(
                    "invalid stage index {number}: it must be lower than that of the current stage, {index} (the first stage is 0)"
                ))),
            };
        }
        let lower = name.to_ascii_lowercase();
        let has_name = |node: &ResolvedStage<'_>| node.stage.name.as_deref() == Some(&lower);
        if let Some(earlier) = self.nodes[..index].iter().rposition(has_name) {
            return Ok(Origin::Stage(earlier));
        }
        if let Some(offset) = self.nodes[index..].iter().position(has_name) {
            return Err(Error::invalid(match offset {
                0 => format!("stage `{name}` cannot depend on itself"),
                offset => format!(
                    "stage `{name}` (line {}) must be defined before the stage that uses it",
                    self.nodes[index + offset].stage.from.line
                ),
            }));
        }
        self.resolve_external(name, None)
    }

    /// Marks a stage and its transitive dependencies as needed.
    fn mark_needed(&mut self, target: usize) -> Result<()> {
        let mut pending = vec![target];
        while let Some(index) = pending.pop() {
            if !self.needed.insert(index) {
                continue;
            }
            let dependencies = self.dependencies(index)?;
            pending.extend(
                dependencies
                    .into_iter()
                    .filter_map(|(origin, _)| match origin {
                        Origin::Stage(earlier) => Some(earlier),
                        _ => None,
                    }),
            );
        }
        Ok(())
    }

    /// The direct dependencies of a stage, base first, each with the line that refers to it.
    fn dependencies(&self, index: usize) -> Result<Vec<(Origin, usize)>> {
        let node = &self.nodes[index];
        let mut dependencies = vec![(node.base.clone(), node.stage.from.line)];
        for (instruction, _) in node.instructions() {
            let line = instruction.location.line;
            let names: Vec<Option<&str>> = match &instruction.kind {
                Kind::Add(args) | Kind::Copy(args) => copy_origins(args),
                Kind::Run(run) => run.mounts.iter().filter_map(mount_origin).collect(),
                _ => Vec::new(),
            };
            for name in names {
                let origin = match name {
                    None => Ok(Origin::External(Source::Context(None))),
                    Some(name) => self.resolve_from(index, name),
                };
                let origin =
                    origin.map_err(|error| self.dockerfile.source.error_at(line, &error))?;
                dependencies.push((origin, line));
            }
        }
        Ok(dependencies)
    }

    /// The external sources that the needed stages use.
    pub(crate) fn required_sources(&self) -> Result<BTreeMap<Source, Requirement>> {
        let mut required: BTreeMap<Source, Requirement> = BTreeMap::new();
        for index in &self.needed {
            for (position, (origin, line)) in self.dependencies(*index)?.into_iter().enumerate() {
                let Origin::External(source) = origin else {
                    continue;
                };

                let requirement = required.entry(source).or_insert(Requirement {
                    needs_config: false,
                    line,
                });
                requirement.needs_config |= position == 0;
            }
        }
        Ok(required)
    }
}

/// Attributes a trigger to the line of the stage's `FROM`.
fn at_from_line(mut trigger: Instruction, stage: &Stage) -> Instruction {
    trigger.location.line = stage.from.line;
    trigger
}

/// The origins that a `COPY` or `ADD` reads from. `None` is the main context.
fn copy_origins(args: &CopyArgs) -> Vec<Option<&str>> {
    match &args.from {
        Some(from) => vec![Some(from)],
        None if args.sources.iter().any(|source| !is_remote(source)) => vec![None],
        None => Vec::new(),
    }
}

/// The origin that a mount reads from, if any. `Some(None)` is the main context. A mount whose type contains
/// a variable is assumed to be a bind mount.
fn mount_origin(raw: &RawMount) -> Option<Option<&str>> {
    if let Some(from) = &raw.from {
        return Some(Some(from));
    }
    let options = mount::split(&raw.text).ok()?;
    let kind = options.iter().rev().find(|(name, _)| name == "type");
    let kind = kind
        .and_then(|(_, value)| value.as_deref())
        .unwrap_or("bind");
    let other = ["cache", "tmpfs", "secret", "ssh"];
    let other = other.iter().any(|other| kind.eq_ignore_ascii_case(other));
    (!other).then_some(None)
}

/// Whether an `ADD` source is a URL or a Git repository.
pub(crate) fn is_remote(source: &str) -> bool {
    is_url(source) || orc_notation::git::is_git_source(source)
}

fn is_url(source: &str) -> bool {
    source.starts_with("http://") || source.starts_with("https://")
}

/// Makes `path` absolute and normalized. `..` cannot escape the root.
pub(crate) fn from_root(path: &str) -> String {
    paths::absolute("/", path)
}
