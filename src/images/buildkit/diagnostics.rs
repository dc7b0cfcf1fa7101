//! Formats errors and build check results with their Dockerfile locations, as buildx expects them.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orc_base::Error;
use orc_dockerfile::syntax::parse;
use orc_host::image::build::{BuildEvent, StepState};
use serde_json::{Value, json};
use tonic::{Code, Status};

use crate::proto::gateway::{Any, RpcStatus};
use orc_grpc::{encode, status};

const SOURCE_TYPE: &str = "github.com/moby/buildkit/errdefs.Source+json";

/// Collects the Dockerfile, failure and warnings from the events of a build.
#[derive(Default)]
pub(crate) struct Diagnostics {
    name: String,
    text: String,
    /// The line of each step.
    lines: Vec<usize>,
    /// The line and the error of the step that failed.
    failure: Option<(usize, String)>,
    warnings: Vec<String>,
}

impl Diagnostics {
    pub(crate) fn observe(&mut self, event: &BuildEvent) {
        match event {
            BuildEvent::Dockerfile { name, text } => {
                (self.name, self.text) = (name.clone(), text.clone());
            }
            BuildEvent::Planned(steps) => self.lines = steps.iter().map(|step| step.line).collect(),
            BuildEvent::Step {
                step,
                state: StepState::Failed { reason: why, .. },
                ..
            } => self.failure = self.lines.get(*step).map(|line| (*line, why.clone())),
            BuildEvent::Warning(text) => self.warnings.push(text.clone()),
            _ => {}
        }
    }

    fn source(&self) -> Value {
        json!({"filename": self.name, "language": "Dockerfile", "data": STANDARD.encode(&self.text)})
    }

    /// The status of a failed build. If a step failed, buildx shows the lines around it.
    pub(crate) fn status(&self, error: &Error) -> Status {
        let Some((line, message)) = &self.failure else {
            return status(error);
        };
        let ranges = ranges(*line, parse::last_line(&self.text, *line));
        let source = json!({"info": self.source(), "ranges": ranges});
        to_grpc_status(&RpcStatus {
            code: Code::Unknown.into(),
            message: message.clone(),
            details: vec![Any {
                type_url: SOURCE_TYPE.into(),
                value: source.to_string().into_bytes(),
            }],
        })
    }

    /// The response metadata of the `frontend.lint` subrequest.
    pub(crate) fn lint_result(&self) -> BTreeMap<String, Vec<u8>> {
        let warnings: Vec<Value> = self
            .warnings
            .iter()
            .map(|text| self.lint_warning(text))
            .collect();
        let result = json!({"warnings": warnings, "sources": [self.source()]});
        let status = u8::from(!self.warnings.is_empty());
        let metadata = [
            ("result.json", format!("{result:#}")),
            ("result.txt", self.warnings.join("\n")),
            ("result.statuscode", status.to_string()),
            ("version", "1.0.0".into()),
        ];
        metadata
            .map(|(key, value)| (key.to_owned(), value.into_bytes()))
            .into()
    }

    /// Splits `Dockerfile:3: Rule: detail`, in which the line is optional.
    fn lint_warning(&self, text: &str) -> Value {
        let parts = text.strip_prefix(&self.name).and_then(|rest| {
            let (line, rest) = rest.split_once(' ')?;
            let (rule, detail) = rest.split_once(": ")?;
            Some((line.trim_matches(':').parse().unwrap_or(0), rule, detail))
        });
        let (line, rule, detail) = parts.unwrap_or((0, "Warning", text));
        json!({"ruleName": rule, "detail": detail, "location": {"ranges": ranges(line, line)}})
    }
}

fn ranges(first: usize, last: usize) -> Value {
    json!([{"start": {"line": first}, "end": {"line": last}}])
}

/// Converts `error` to a gRPC status, preserving its details.
pub(crate) fn to_grpc_status(error: &RpcStatus) -> Status {
    let code = match Code::from_i32(error.code) {
        Code::Ok => Code::Unknown,
        code => code,
    };
    Status::with_details(code, error.message.as_str(), encode(error))
}
