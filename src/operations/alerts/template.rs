//! A receiver's body template. In JSON, each string is a Go template of its own, so no value can leave its string.

use std::collections::BTreeMap;

use gotmpl::{MissingKey, ToValue as _};
use orc_base::{Error, Result, Time};
use orc_docker_api::health::Problem;
use serde_json::{Value, json};

use crate::event::{Event, Release};

const MAX_STRING_BYTES: usize = 64 << 10;
const MAX_ITERATIONS: u64 = 1000;

#[derive(Clone)]
pub(crate) struct Template(Value);

impl Template {
    pub(crate) fn parse(source: Value) -> Result<Self> {
        let template = Self(match source {
            Value::String(text) if resembles_json(&text) => text.parse().map_err(|error| {
                Error::invalid(format!(
                    "{error}: write a JSON body as an object, with each `{{{{…}}}}` inside a string"
                ))
            })?,
            Value::String(_) | Value::Object(_) | Value::Array(_) => source,
            _ => return Err(Error::invalid("expected an object, an array or a string")),
        });
        for event in [
            Event::test_problem(Time::EPOCH),
            Event::test_release(Time::EPOCH),
        ] {
            Error::all(template.render(&event, "").1.pop())?;
        }
        Ok(template)
    }

    /// A string that fails becomes the event's usual text, so that it holds up no later event.
    pub(crate) fn render(&self, event: &Event, sender: &str) -> (Value, Vec<Error>) {
        let mut fields = event.to_json(sender);
        for (key, empty) in [
            ("problem", json!(Problem::default())),
            ("release", json!(Release::default())),
        ] {
            if fields[key].is_null() {
                fields[key] = empty;
            }
        }
        let (fields, mut body, mut errors) = (convert(&fields), self.0.clone(), Vec::new());
        let mut pending = vec![&mut body];
        while let Some(value) = pending.pop() {
            match value {
                Value::Object(members) => pending.extend(members.values_mut()),
                Value::Array(items) => pending.extend(items),
                Value::String(text) if text.contains("{{") => {
                    *text = execute(text, &fields).unwrap_or_else(|error| {
                        errors.push(error);
                        event.summary(sender)
                    });
                }
                _ => {}
            }
        }
        (body, errors)
    }
}

fn resembles_json(text: &str) -> bool {
    let text: String = text.split_whitespace().collect();
    ["{\"", "[\"", "[{\""]
        .iter()
        .any(|start| text.starts_with(start))
}

fn execute(source: &str, fields: &gotmpl::Value) -> Result<String> {
    let mut buffer = vec![0; MAX_STRING_BYTES];
    let mut rest = &mut buffer[..];
    let result = gotmpl::Template::new("body")
        .missing_key(MissingKey::Error)
        .max_range_iters(MAX_ITERATIONS)
        .parse(source)
        .and_then(|template| template.execute(&mut rest, fields));
    match (result, MAX_STRING_BYTES - rest.len()) {
        (Ok(()), length) => Ok(String::from_utf8_lossy(&buffer[..length]).into_owned()),
        (Err(_), MAX_STRING_BYTES) => Err(Error::invalid(format!(
            "the output exceeds {MAX_STRING_BYTES} bytes"
        ))),
        (Err(error), _) => Err(Error::invalid(error.to_string())),
    }
}

fn convert(value: &Value) -> gotmpl::Value {
    match value {
        Value::Null => gotmpl::Value::Nil,
        Value::Bool(flag) => flag.to_value(),
        Value::Number(number) => number.as_i64().to_value(),
        Value::String(text) => text.to_value(),
        Value::Array(items) => Vec::from_iter(items.iter().map(convert)).into(),
        Value::Object(members) => BTreeMap::from_iter(
            members
                .iter()
                .map(|(key, value)| (key.clone(), convert(value))),
        )
        .into(),
    }
}

#[test]
fn values_stay_inside_their_strings() {
    let (event, sender) = (
        Event::test_problem(Time::EPOCH),
        "a\", \"b\": \"{{.id}}\\\n",
    );
    let source =
        json!({ "to": 7, "parts": ["{{.sender}}", "{{.problem.kind}}{{.release.commit}}", ""] });
    for source in [source.to_string().into(), source] {
        let (body, _) = Template::parse(source).unwrap().render(&event, sender);
        assert_eq!(body, json!({ "to": 7, "parts": [sender, "test", ""] }));
    }
    let template = Template::parse("{{if .sender}}{{.typo}}{{end}}".into()).unwrap();
    assert_eq!(template.render(&event, "n1").0, event.summary("n1"));
}
