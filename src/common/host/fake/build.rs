//! Image builds on the fake host. Supports `FROM`, shell-form `RUN` (simulated by [`program`]) and metadata
//! instructions.
//!
//! The fake has no filesystem, so a Dockerfile given by path is treated as `FROM scratch`.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};
use orc_base::{Error, Result};

use crate::fake::FakeHost;
use crate::fake::program::{self, Ends};
use crate::fake::state::with_tag;
use crate::image::ImageConfig;
use crate::image::build::{
    BuildEvent, BuildRequest, BuildSpec, BuildStep, DockerfileSource, StepState,
};
use crate::stream::Stream;

struct Instruction {
    line: usize,
    keyword: String,
    args: String,
}

/// Runs the whole build before returning its events as a stream.
pub(crate) async fn build(host: &FakeHost, request: BuildRequest) -> Result<Stream<BuildEvent>> {
    let BuildRequest { spec, archive, .. } = request;
    if let Some(mut archive) = archive {
        while let Some(bytes) = archive.next().await {
            bytes?;
        }
    }
    let (name, text) = match &spec.dockerfile {
        DockerfileSource::Text { name, text, .. } => (name.clone(), text.clone()),
        DockerfileSource::Path(path) | DockerfileSource::Session { path, .. } => {
            (path.clone(), "FROM scratch\n".into())
        }
    };
    let instructions = parse(&name, &text)?;
    host.lock()
        .calls
        .push(format!("build {}", spec.tags.join(" ")));
    let mut events = vec![
        Ok(BuildEvent::Dockerfile { name, text }),
        Ok(BuildEvent::Planned(steps(&instructions))),
    ];
    let result = run(host, &spec, &instructions, &mut events);
    match result {
        Err(error) => events.push(Err(error)),
        Ok(_) if spec.check || spec.cache_only => {}
        Ok(config) => events.push(Ok(finish(host, &spec, config))),
    }
    Ok(Box::pin(stream::iter(events)))
}

fn parse(name: &str, text: &str) -> Result<Vec<Instruction>> {
    const KEYWORDS: [&str; 6] = ["FROM", "RUN", "CMD", "ENV", "LABEL", "ARG"];
    let lines = text.lines().enumerate();
    lines
        .filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#'))
        .map(|(index, line)| {
            let (keyword, args) = line.trim().split_once(' ').unwrap_or((line.trim(), ""));
            let keyword = keyword.to_ascii_uppercase();
            match KEYWORDS.contains(&keyword.as_str()) {
                true => Ok(Instruction {
                    line: index + 1,
                    keyword,
                    args: args.into(),
                }),
                false => Err(Error::invalid(format!(
                    "{name}:{}: unknown instruction: {keyword}",
                    index + 1
                ))),
            }
        })
        .collect()
}

fn is_step(instruction: &Instruction) -> bool {
    matches!(instruction.keyword.as_str(), "FROM" | "RUN")
}

fn steps(instructions: &[Instruction]) -> Vec<BuildStep> {
    let visible: Vec<&Instruction> = instructions
        .iter()
        .filter(|instruction| is_step(instruction))
        .collect();
    let step = |(index, instruction): (usize, &&Instruction)| BuildStep {
        stage: "stage-0".into(),
        position: Some((index + 1, visible.len())),
        text: format!("{} {}", instruction.keyword, instruction.args),
        line: instruction.line,
    };
    visible.iter().enumerate().map(step).collect()
}

/// Executes the instructions and returns the resulting image config.
fn run(
    host: &FakeHost,
    spec: &BuildSpec,
    instructions: &[Instruction],
    events: &mut Vec<Result<BuildEvent>>,
) -> Result<ImageConfig> {
    let mut config = ImageConfig::default();
    let mut step = 0;
    let state = |step, state| {
        let time = host.clock.now();
        Ok(BuildEvent::Step { step, state, time })
    };
    for instruction in instructions {
        let args = instruction.args.as_str();
        match instruction.keyword.as_str() {
            "FROM" if args != "scratch" => {
                config = host.lock().find_image(args)?.config.clone();
            }
            "CMD" => config.command = Some(["sh", "-c", args].map(String::from).into()),
            "ENV" => config.env.push(args.into()),
            "LABEL" => config.labels.extend(parse_label(args)),
            _ => {}
        }
        if !is_step(instruction) || spec.check {
            continue;
        }
        events.push(state(step, StepState::Running));
        if instruction.keyword == "RUN" {
            let result = run_step(step, args, events);
            if let Err((reason, code)) = result {
                let exit_code = Some(code);
                let failed = StepState::Failed {
                    reason: reason.clone(),
                    exit_code,
                    command: ["/bin/sh", "-c", args].map(String::from).into(),
                };
                events.push(state(step, failed));
                return Err(Error::invalid(reason));
            }
        }
        events.push(state(step, StepState::Done));
        step += 1;
    }
    config.labels.extend(spec.labels.clone());
    Ok(config)
}

fn run_step(
    step: usize,
    line: &str,
    events: &mut Vec<Result<BuildEvent>>,
) -> Result<(), (String, i32)> {
    let program = program::parse(&["sh", "-c", line].map(String::from)).unwrap_or_default();
    let prints = program.prints.into_iter();
    events.extend(prints.map(|(output, text)| {
        Ok(BuildEvent::Output {
            step,
            output,
            bytes: text.into_bytes(),
        })
    }));
    match program.ends {
        Ends::With(0) | Ends::Never | Ends::WithInput => Ok(()),
        Ends::With(code) => Err((
            format!(
                "process \"/bin/sh -c {line}\" did not complete successfully: exit code: {code}"
            ),
            code,
        )),
    }
}

fn parse_label(text: &str) -> BTreeMap<String, String> {
    let (key, value) = text.split_once('=').unwrap_or((text, ""));
    BTreeMap::from([(key.into(), value.trim_matches('"').into())])
}

fn finish(host: &FakeHost, spec: &BuildSpec, config: ImageConfig) -> BuildEvent {
    let mut image = host.image("none", config);
    image.tags = spec.tags.iter().map(|tag| with_tag(tag)).collect();
    let id = image.id.clone();
    let mut state = host.lock();
    for other in &mut state.images {
        other.tags.retain(|tag| !image.tags.contains(tag));
    }
    state.images.push(image);
    drop(state);
    host.wake();
    BuildEvent::Built { image: id }
}
