//! Go templates for `--format`, with the functions that Docker adds.
//!
//! The `gotmpl` crate parses them and implements `printf` and the comparisons. Its values have no
//! structs, methods or typed nils, on which Docker's output depends, so templates run in `exec`.

mod check;
mod exec;
mod functions;
mod types;
mod value;

use std::collections::{BTreeMap, BTreeSet};

use gotmpl::parse::{ListNode, Parser};
use orc_base::{Error, Result};

use crate::template::exec::{Executor, Mode};
use crate::template::value::{Field, Value};

pub use crate::template::value::go_time;

/// The longest template.
const MAX_BYTES: usize = 64 << 10;

/// A parsed template.
#[derive(Debug, Clone)]
pub struct Template {
    source: String,
    tree: ListNode,
    definitions: BTreeMap<String, ListNode>,
    /// The names of the fields that it mentions, and `.` if it mentions the dot itself.
    fields: BTreeSet<String>,
}

impl PartialEq for Template {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl Template {
    /// Fails with `Invalid` for a syntax error, an unknown function or an undefined variable.
    pub fn parse(source: &str) -> Result<Self> {
        if source.len() > MAX_BYTES {
            return Err(Error::exhausted(format!(
                "the template is longer than {MAX_BYTES} bytes"
            )));
        }
        let parse = || {
            let (tree, definitions) = Parser::new(source, "{{", "}}")
                .and_then(Parser::parse)
                .map_err(|error| Error::invalid(error.to_string()))?;
            let definitions: BTreeMap<_, _> = definitions
                .into_iter()
                .map(|definition| (definition.name.to_string(), definition.body))
                .collect();
            Ok(Self {
                source: source.to_owned(),
                fields: check::fields(definitions.values().chain([&tree]))?,
                tree,
                definitions,
            })
        };
        parse().map_err(|error: Error| error.within("template parsing error"))
    }

    /// Whether the output may depend on `field`.
    pub fn uses(&self, field: &str) -> bool {
        self.fields.contains(field) || self.fields.contains(".")
    }

    /// Runs the template on the JSON of an API object, as `docker inspect` does: first on the Go
    /// struct `go_type` (see `types.txt`), and if that fails on the JSON itself.
    pub fn render_object(&self, go_type: &'static str, json: &serde_json::Value) -> Result<String> {
        // The attributes of an event stand in for its labels.
        let labels = serde_json::from_value(json["Actor"]["Attributes"].clone());
        let labels = labels.unwrap_or_default();
        self.run(Mode::Struct, &types::decode(go_type, json), &labels)
            .or_else(|_| self.run(Mode::Json, &Value::from_json(json), &labels))
    }

    /// Runs the template on a row of a list. `{{.Label "key"}}` reads `labels`.
    pub fn render_row(
        &self,
        fields: &[(&'static str, serde_json::Value)],
        labels: &BTreeMap<String, String>,
    ) -> Result<String> {
        let field = |(name, json): &(&'static str, serde_json::Value)| {
            let value = if json.is_null() {
                Value::NIL
            } else {
                Value::from_json(json)
            };
            Field::new(name, value)
        };
        let row = Value::Struct(fields.iter().map(field).collect());
        self.run(Mode::Struct, &row, labels)
    }

    /// Renders a table header, in which each field evaluates to its title. As in Docker, an error only
    /// truncates it.
    pub fn render_header(&self, title: impl Fn(&str) -> String) -> String {
        let titles = self.fields.iter();
        let titles = titles.map(|field| (field.clone(), title(field).into()));
        let titles = Value::from_json(&serde_json::Value::Object(titles.collect()));
        let labels = BTreeMap::new();
        let mut executor = Executor::new(Mode::Header, &self.definitions, &labels);
        let _ = executor.template(&self.tree, &titles);
        executor.output
    }

    fn run(&self, mode: Mode, data: &Value, labels: &BTreeMap<String, String>) -> Result<String> {
        let mut executor = Executor::new(mode, &self.definitions, labels);
        match executor.template(&self.tree, data) {
            Ok(()) => Ok(executor.output),
            Err(error) => Err(error.within("execute template")),
        }
    }
}

/// The language itself is compared with Docker's in `tests/compat/scenarios/cli-format.txt`.
#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn render(source: &str) -> Result<String> {
        let json = json!({"Id": "abc", "Name": "/web", "HostConfig": {"NanoCpus": 5}});
        Template::parse(source)?.render_object("container.InspectResponse", &json)
    }

    #[test]
    fn a_template_uses_the_go_names_or_the_json_names() {
        assert_eq!(render("{{.ID}} {{.HostConfig.NanoCPUs}}").unwrap(), "abc 5");
        assert_eq!(render("{{.Id}} {{.HostConfig.NanoCpus}}").unwrap(), "abc 5");
        assert!(render("{{.ID}} {{.HostConfig.NanoCpus}}").is_err());
    }

    #[test]
    fn errors_name_the_cause() {
        let deep = format!("{{{{{}.}}}}", "(".repeat(200));
        for (source, cause) in [
            ("{{.name}}", "did you mean `.Name`?"),
            ("{{.Name 1}}", "takes no arguments"),
            ("{{range .Name}}{{end}}", "cannot range over /web"),
            (
                "{{if 1}}{{$x := 1}}{{end}}{{$x}}",
                "undefined variable `$x`",
            ),
            ("{{truncate .Name}}", "wrong number of arguments"),
            ("{{slice (split .Name \"e\") 2 1}}", "out of range"),
            (deep.as_str(), "depth exceeded"),
        ] {
            let error = render(source).unwrap_err().to_string();
            assert!(error.contains(cause), "{source}: {error}");
        }
    }

    #[test]
    fn time_and_memory_are_bounded() {
        for source in [
            "{{range 9999999999}}{{end}}",
            r#"{{define "t"}}{{template "t"}}{{end}}{{template "t"}}"#,
            r#"{{$x := "a"}}{{range 99}}{{$x = print $x $x}}{{end}}"#,
            "{{pad .Name 9999999999 0}}",
            "{{range 99}}{{pad $.Name 999999 0}}{{end}}",
        ] {
            let error = render(source).unwrap_err();
            assert_eq!(error.kind(), orc_base::Kind::Exhausted, "{source}: {error}");
        }
    }
}
