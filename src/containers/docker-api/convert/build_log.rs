//! Renders build events as the output of Docker's classic builder.
//!
//! Clients parse parts of it: `Step 1/5 : …`, `Successfully built …`, `Successfully tagged …`, the aux
//! message with the image ID, and an error whose code is the exit code of the failed command. Steps are
//! numbered in the order in which they are first reported, and the output of concurrent steps is interleaved.

use orc_base::Error;
use orc_host::image::build::{BuildEvent, BuildStep, StepState};

use crate::convert::progress;
use crate::wire::build::Aux;
use crate::wire::message::{ErrorDetail, Message, ProgressDetail};

const SHORT_ID_LEN: usize = 12;

/// Converts build events to messages. It keeps the planned steps in order to number them.
#[derive(Debug, Default)]
pub(crate) struct BuildLog {
    steps: Vec<BuildStep>,
    /// Indexes of the steps whose `Step N/M` line was printed, in that order. Steps may run concurrently.
    announced: Vec<usize>,
    tags: Vec<String>,
    /// Prints only the final image ID.
    quiet: bool,
    exit_code: Option<i32>,
    /// The command that failed.
    command: Vec<String>,
}

impl BuildLog {
    /// `tags` are the names that the built image gets.
    pub(crate) fn new(tags: Vec<String>, quiet: bool) -> Self {
        Self {
            tags,
            quiet,
            ..Self::default()
        }
    }

    /// The messages for one event.
    pub(crate) fn lines(&mut self, event: BuildEvent) -> Vec<Message> {
        match event {
            BuildEvent::Built { image } => self.success_messages(&image),
            BuildEvent::Planned(steps) => {
                self.steps = steps;
                Vec::new()
            }
            BuildEvent::Step {
                state:
                    StepState::Failed {
                        exit_code, command, ..
                    },
                ..
            } => {
                (self.exit_code, self.command) = (exit_code, command);
                Vec::new()
            }
            _ if self.quiet => Vec::new(),
            BuildEvent::Step { step, state, .. } => self.step(step, &state),
            BuildEvent::Output { bytes, .. } => {
                vec![stream(String::from_utf8_lossy(&bytes).into_owned())]
            }
            BuildEvent::Warning(text) => vec![stream(format!("[Warning] {text}\n"))],
            BuildEvent::Progress {
                item: id,
                current,
                total,
                ..
            } => vec![Message {
                status: "Transferring".into(),
                id,
                progress_detail: Some(ProgressDetail {
                    current: Some(current),
                    total,
                }),
                ..Message::default()
            }],
            BuildEvent::Dockerfile { .. }
            | BuildEvent::CacheMiss { .. }
            | BuildEvent::Shell { .. } => Vec::new(),
        }
    }

    /// Announces each Dockerfile instruction once. Other steps are skipped, because Docker's classic builder
    /// has none.
    fn step(&mut self, number: usize, state: &StepState) -> Vec<Message> {
        let instruction = |step: &&BuildStep| step.line > 0;
        let count = self.steps.iter().filter(instruction).count();
        let Some(step) = self.steps.get(number).filter(instruction) else {
            return Vec::new();
        };
        let mut lines = Vec::new();
        if !self.announced.contains(&number) {
            self.announced.push(number);
            let position = self.announced.len();
            lines.push(stream(format!("Step {position}/{count} : {}\n", step.text)));
        }
        if *state == StepState::Cached {
            lines.push(stream(" ---> Using cache\n"));
        }
        lines
    }

    fn success_messages(&self, image: &str) -> Vec<Message> {
        if self.quiet {
            return vec![stream(format!("{image}\n"))];
        }
        let hex = image.strip_prefix("sha256:").unwrap_or(image);
        let short = hex.get(..SHORT_ID_LEN).unwrap_or(hex);
        let mut lines = vec![
            Message {
                aux: Some(Aux { id: image.into() }),
                ..Message::default()
            },
            stream(format!("Successfully built {short}\n")),
        ];
        let tagged = self.tags.iter().map(|tag| {
            let tag = with_tag(tag);
            stream(format!("Successfully tagged {tag}\n"))
        });
        lines.extend(tagged);
        lines
    }

    /// The final message of a failed build.
    pub(crate) fn failure(&self, error: &Error) -> Message {
        let exited = self.exit_code.map(|code| {
            let command = self.command.join(" ");
            Error::invalid(format!(
                "The command '{command}' returned a non-zero code: {code}"
            ))
        });
        let error = exited.as_ref().unwrap_or(error);
        let mut message = progress::strip_extensions(progress::failure(error));
        let code = self.exit_code.and_then(|code| u16::try_from(code).ok());
        if let (Some(code), Some(detail)) = (code, &mut message.error_detail) {
            *detail = ErrorDetail {
                code,
                message: std::mem::take(&mut detail.message),
            };
        }
        message
    }
}

fn stream(text: impl Into<String>) -> Message {
    Message {
        stream: Some(text.into()),
        ..Message::default()
    }
}

/// Adds `:latest` to a name without a tag, as Docker does.
fn with_tag(name: &str) -> String {
    let last = name.rsplit('/').next().unwrap_or(name);
    match last.contains(':') {
        true => name.into(),
        false => format!("{name}:latest"),
    }
}

#[cfg(test)]
mod tests {
    use orc_base::Time;
    use orc_host::stream::Output;

    use super::*;

    fn steps() -> BuildEvent {
        let step = |text: &str, line| BuildStep {
            stage: "stage-0".into(),
            position: None,
            text: text.into(),
            line,
        };
        BuildEvent::Planned(vec![
            step("load build context", 0),
            step("FROM busybox", 1),
            step("RUN make", 2),
        ])
    }

    fn state(step: usize, state: StepState) -> BuildEvent {
        BuildEvent::Step {
            step,
            state,
            time: Time::EPOCH,
        }
    }

    fn text(log: &mut BuildLog, events: Vec<BuildEvent>) -> String {
        let lines = events.into_iter().flat_map(|event| log.lines(event));
        let lines: Vec<String> = lines
            .map(|line| serde_json::to_string(&line).unwrap())
            .collect();
        lines.join("\n")
    }

    fn successful_build() -> Vec<BuildEvent> {
        vec![
            steps(),
            state(0, StepState::Running),
            state(1, StepState::Running),
            state(1, StepState::Cached),
            state(0, StepState::Done),
            state(2, StepState::Running),
            BuildEvent::Output {
                step: 2,
                output: Output::Stderr,
                bytes: b"cc x.c\n".to_vec(),
            },
            state(2, StepState::Done),
            BuildEvent::Built {
                image: "sha256:0123456789abcdef".into(),
            },
        ]
    }

    #[test]
    fn matches_classic_builder_output() {
        let mut log = BuildLog::new(vec!["demo".into(), "host:5000/demo:1".into()], false);
        assert_eq!(
            text(&mut log, successful_build()),
            r#"{"stream":"Step 1/2 : FROM busybox\n"}
{"stream":" ---> Using cache\n"}
{"stream":"Step 2/2 : RUN make\n"}
{"stream":"cc x.c\n"}
{"aux":{"ID":"sha256:0123456789abcdef"}}
{"stream":"Successfully built 0123456789ab\n"}
{"stream":"Successfully tagged demo:latest\n"}
{"stream":"Successfully tagged host:5000/demo:1\n"}"#
        );
        let mut log = BuildLog::new(Vec::new(), true);
        assert_eq!(
            text(&mut log, successful_build()),
            r#"{"stream":"sha256:0123456789abcdef\n"}"#
        );
    }

    #[test]
    fn error_code_is_the_exit_code() {
        let mut log = BuildLog::default();
        let failed = StepState::Failed {
            reason: "exit code: 7".into(),
            exit_code: Some(7),
            command: ["/bin/sh", "-c", "exit 7"].map(String::from).into(),
        };
        log.lines(steps());
        log.lines(state(2, failed));
        let line = log.failure(&Error::invalid("exit code: 7"));
        assert_eq!(
            serde_json::to_string(&line).unwrap(),
            r#"{"errorDetail":{"code":7,"message":"The command '/bin/sh -c exit 7' returned a non-zero code: 7"},"error":"The command '/bin/sh -c exit 7' returned a non-zero code: 7"}"#
        );
    }
}
