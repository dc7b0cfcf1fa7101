//! The events that receivers get.

use orc_base::{Id, Time, escape};
use orc_docker_api::health::Problem;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::problem;

/// Keeps a journal small enough for a ConfigMap. Further events are deferred until there is room.
pub(crate) const MAX_OUTBOX: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum State {
    Firing,
    Resolved,
    Succeeded,
    Failed,
    RolledBack,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Event {
    /// Stable across delivery attempts.
    pub(crate) id: String,
    pub(crate) state: State,
    pub(crate) time: Time,
    #[serde(flatten)]
    pub(crate) subject: Subject,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Subject {
    Problem(Problem),
    Release(Release),
}

/// A revision, without its configuration.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Release {
    pub(crate) project: String,
    pub(crate) revision: u64,
    pub(crate) commit: String,
    pub(crate) by: String,
    pub(crate) user: String,
    pub(crate) outcome: String,
    pub(crate) cluster: bool,
}

impl Event {
    pub(crate) fn new(state: State, time: Time, subject: Subject) -> Self {
        Self {
            id: Id::random().short().to_owned(),
            state,
            time,
            subject,
        }
    }

    pub(crate) fn test_problem(time: Time) -> Self {
        let problem = problem::new("test", "", "alert", "Test", "sent by `orc alerts test`");
        Self::new(State::Firing, time, Subject::Problem(problem))
    }

    pub(crate) fn test_release(time: Time) -> Self {
        let release = Release {
            project: "test".into(),
            commit: "0".repeat(40),
            by: "orc alerts test".into(),
            outcome: "succeeded".into(),
            ..Release::default()
        };
        Self::new(State::Succeeded, time, Subject::Release(release))
    }

    /// The body of the format `json`.
    pub(crate) fn to_json(&self, sender: &str) -> Value {
        let mut body = json!(self);
        escape_strings(&mut body);
        body["sender"] = sender.into();
        body["text"] = self.summary(sender).into();
        body
    }

    pub(crate) fn summary(&self, sender: &str) -> String {
        let title = match self.state {
            State::Firing => "Needs attention",
            State::Resolved => "Resolved",
            State::Succeeded => "Deployed",
            State::Failed => "Deployment failed",
            State::RolledBack => "Rolled back",
        };
        let (is_cluster, subject, detail) = match &self.subject {
            Subject::Problem(problem) if self.state == State::Resolved => {
                (problem.cluster, problem.subject(), problem.status.clone())
            }
            Subject::Problem(problem) => (problem.cluster, problem.subject(), problem.detail()),
            Subject::Release(release) => {
                let label = if release.commit.is_empty() {
                    ""
                } else {
                    ", commit "
                };
                let detail = format!(
                    "revision {} ({}){label}{:.12}",
                    release.revision, release.by, release.commit
                );
                (
                    release.cluster,
                    format!("project {}", release.project),
                    detail,
                )
            }
        };
        let scope = if is_cluster {
            "in the cluster of"
        } else {
            "on"
        };
        escape::line(&format!("{title} {scope} {sender}: {subject}: {detail}")).into_owned()
    }
}

/// JSON's own escapes do not help: the receiver decodes them, and may print the text to a terminal.
fn escape_strings(value: &mut Value) {
    match value {
        Value::String(text) => *text = escape::line(text).into_owned(),
        Value::Array(items) => items.iter_mut().for_each(escape_strings),
        Value::Object(members) => members.values_mut().for_each(escape_strings),
        _ => {}
    }
}

#[test]
fn no_format_has_control_characters() {
    let text = "a\u{1b}[2J\r\n\u{9b}\u{202e}";
    let release = Release {
        by: text.into(),
        ..Release::default()
    };
    let problem = problem::new("container", "", text, "Cannot start", text);
    let escaped = r"a\u{1b}[2J\r\n\u{9b}\u{202e}";
    for (subject, field) in [
        (Subject::Problem(problem), "/problem/reason"),
        (Subject::Release(release), "/release/by"),
    ] {
        let event = Event::new(State::Firing, Time::EPOCH, subject);
        let summary = event.summary("n1");
        assert!(summary.contains(escaped) && !summary.contains(char::is_control));
        let body = event.to_json("n1");
        assert_eq!(body.pointer(field).unwrap(), escaped);
        assert_eq!(body["text"], summary);
    }
}
