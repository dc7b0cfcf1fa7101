//! Accumulates the steps of a plan: deduplicates sources, numbers the steps and bounds the plan's size.

use std::collections::BTreeMap;

use orc_base::{Error, Result};

use crate::graph::{CopyFrom, Op, Source, Step, StepId, Written};

/// The size limit of a plan's text. A small Dockerfile can expand a long variable many times.
const MAX_BYTES: usize = 64 << 20;

/// The steps planned so far.
#[derive(Default)]
pub(crate) struct Steps {
    pub(crate) list: Vec<Step>,
    /// For each step, the stage that it is numbered in.
    stages: Vec<Option<usize>>,
    sources: BTreeMap<Source, StepId>,
    total_bytes: usize,
}

impl Steps {
    /// Adds a step that is numbered in `stage`.
    pub(crate) fn push(&mut self, stage: usize, step: Step) -> Result<StepId> {
        self.add(Some(stage), step)
    }

    fn add(&mut self, stage: Option<usize>, step: Step) -> Result<StepId> {
        self.charge(estimated_size(&step))?;
        self.list.push(step);
        self.stages.push(stage);
        Ok(self.list.len() - 1)
    }

    /// Counts `bytes` against the plan's size limit.
    pub(crate) fn charge(&mut self, bytes: usize) -> Result<()> {
        self.total_bytes += bytes;
        match self.total_bytes > MAX_BYTES {
            true => Err(Error::exhausted(format!(
                "the expanded Dockerfile exceeds {MAX_BYTES} bytes; use shorter variables or fewer instructions"
            ))),
            false => Ok(()),
        }
    }

    /// Adds the base of a stage, or returns the existing step for the same source.
    pub(crate) fn add_base(&mut self, stage: usize, step: Step, source: &Source) -> Result<StepId> {
        match self.sources.get(source) {
            Some(id) => Ok(*id),
            None => {
                let id = self.add(Some(stage), step)?;
                self.sources.insert(source.clone(), id);
                Ok(id)
            }
        }
    }

    /// Adds a source that is only copied or mounted from, or returns its existing step. It is not numbered in
    /// any stage.
    pub(crate) fn add_source(&mut self, source: &Source, line: usize) -> Result<StepId> {
        if let Some(id) = self.sources.get(source) {
            return Ok(*id);
        }
        let text = match source {
            Source::Image { reference, .. } => format!("FROM {reference}"),
            Source::Context(None) => "load build context".into(),
            Source::Context(Some(name)) => format!("load context {name}"),
        };
        let step = Step {
            stage: String::new(),
            position: None,
            text,
            line: if *source == Source::Context(None) {
                0
            } else {
                line
            },
            history: None,
            op: Op::Source(source.clone()),
            written: Written::default(),
        };
        let id = self.add(None, step)?;
        self.sources.insert(source.clone(), id);
        Ok(id)
    }

    /// Numbers the steps of each stage, and clears the history index of steps in stages for which
    /// `keeps_history` is false.
    pub(crate) fn finish(mut self, keeps_history: impl Fn(usize) -> bool) -> Vec<Step> {
        let mut totals: BTreeMap<usize, usize> = BTreeMap::new();
        for stage in self.stages.iter().flatten() {
            *totals.entry(*stage).or_default() += 1;
        }
        let mut seen: BTreeMap<usize, usize> = BTreeMap::new();
        for (step, stage) in self.list.iter_mut().zip(&self.stages) {
            let Some(stage) = stage else { continue };
            let number = seen.entry(*stage).or_default();
            *number += 1;
            step.position = Some((*number, totals[stage]));
            if !keeps_history(*stage) {
                step.history = None;
            }
        }
        self.list
    }
}

fn estimated_size(step: &Step) -> usize {
    let lengths = |texts: &[String]| texts.iter().map(|text| text.len() + 24).sum::<usize>();
    let op_bytes = match &step.op {
        Op::Source(_) | Op::MakeDirectory { .. } => 0,
        Op::Run(run) => {
            let files: usize = run.files.iter().map(|file| file.bytes.len()).sum();
            lengths(&run.argv) + lengths(&run.env) + lengths(&run.proxy_env) + files
        }
        Op::Copy(copy) => copy
            .from
            .iter()
            .map(|from| match from {
                CopyFrom::Tree { paths, .. } => lengths(paths),
                CopyFrom::Empty => 0,
                CopyFrom::Inline(files) => files.iter().map(|file| file.bytes.len()).sum(),
                CopyFrom::Url { url, .. } | CopyFrom::Git { url, .. } => url.len(),
            })
            .sum(),
    };
    op_bytes + lengths(&step.written.variables) + step.text.len() + 200
}
