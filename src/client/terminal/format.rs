//! Renders lists in the format selected by `--format`, `-q` and `--json`.
//!
//! A row is a list of fields with Docker's names. `table` prints a header and columns, `json` prints one
//! object per line, and anything else is a Go template (`template/`).

use std::collections::BTreeMap;

use orc_base::{Error, Result};
use serde_json::{Map, Value};

use crate::table::Table;
use crate::template::Template;
use crate::{escape, out, terminal};

/// One item of a list.
#[derive(Debug, Clone, Default)]
pub struct Row {
    /// In the order of the JSON output.
    pub fields: Vec<(&'static str, Value)>,
    /// The labels available to `{{.Label "key"}}`.
    pub labels: BTreeMap<String, String>,
}

impl Row {
    pub fn with_labels(labels: &BTreeMap<String, String>) -> Self {
        Self {
            fields: Vec::new(),
            labels: labels.clone(),
        }
    }

    /// Adds a field, or replaces the one of that name.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl Into<Value>) -> Self {
        match self.fields.iter_mut().find(|(field, _)| *field == name) {
            Some((_, field)) => *field = value.into(),
            None => self.fields.push((name, value.into())),
        }
        self
    }

    /// Replaces the value of an existing field. Does nothing if there is no such field.
    pub fn set(&mut self, name: &str, value: impl Into<Value>) {
        let mut fields = self.fields.iter_mut();
        if let Some((_, field)) = fields.find(|(field, _)| *field == name) {
            *field = value.into();
        }
    }

    /// A field as a table shows it.
    pub(crate) fn cell(&self, name: &str) -> String {
        let found = self.fields.iter().find(|(field, _)| *field == name);
        found.map(|(_, value)| cell(value)).unwrap_or_default()
    }

    pub fn to_json(&self) -> Value {
        let fields = self
            .fields
            .iter()
            .map(|(name, value)| ((*name).to_owned(), value.clone()));
        Value::Object(fields.collect::<Map<_, _>>())
    }
}

/// A default table column: its title and its field name.
pub type Column = (&'static str, &'static str);

/// The output format of a list.
#[derive(Debug, Clone, PartialEq)]
pub enum Format {
    /// A table with the default columns.
    Table,
    /// `table TEMPLATE`: the header is derived from the fields in the template.
    CustomTable(Template),
    /// One JSON object per line.
    Json,
    /// A template that is rendered for each row.
    Template(Template),
}

impl Format {
    /// Parses `--format`. Without a value, the format is JSON if `json` is set and the table otherwise.
    pub fn parse(text: Option<&str>, json: bool) -> Result<Self> {
        let text = text.filter(|text| !text.is_empty());
        let text = text.unwrap_or(if json { "json" } else { "table" });
        match Self::parse_lenient(text)? {
            Self::Template(_) if !text.contains("{{") => Err(Error::invalid(format!(
                "invalid --format `{text}`: use table, json or a template such as '{{{{.ID}}}}'"
            ))),
            format => Ok(format),
        }
    }

    /// Like [`Self::parse`], but text without any action is a template too.
    pub fn parse_lenient(text: &str) -> Result<Self> {
        let template = |text: &str| Template::parse(&unescape(text.trim_matches(' ')));
        Ok(match text.trim() {
            "table" => Self::Table,
            "json" => Self::Json,
            _ => match text.trim_start().strip_prefix("table") {
                Some(columns) => Self::CustomTable(template(columns)?),
                None => Self::Template(template(text)?),
            },
        })
    }

    /// Whether a template shows `field`, which may be expensive to compute.
    pub fn uses(&self, field: &str) -> bool {
        matches!(self, Self::CustomTable(template) | Self::Template(template) if template.uses(field))
    }

    pub fn render(&self, columns: &[Column], rows: &[Row]) -> Result<String> {
        let lines = |template: &Template| -> Result<String> {
            let line = |row: &Row| Ok(template.render_row(&row.fields, &row.labels)? + "\n");
            rows.iter().map(line).collect()
        };
        Ok(match self {
            Self::Json => rows
                .iter()
                .map(|row| format!("{}\n", json_line(row)))
                .collect(),
            Self::Template(template) => lines(template)?,
            Self::Table => default_table(columns, rows),
            Self::CustomTable(template) => {
                let header = template.render_header(|field| title(field, columns));
                let mut table = Table::default();
                for line in format!("{header}\n{}", lines(template)?).lines() {
                    table.row(line.split('\t').map(str::to_owned));
                }
                table.render()
            }
        })
    }

    /// Like [`Self::print`], but JSON is one array, as Docker Compose prints it.
    pub fn print_array(&self, columns: &[Column], rows: &[Row]) -> Result<()> {
        if *self != Self::Json {
            return self.print(columns, rows);
        }
        let text = self.render(columns, rows)?;
        out::line(&format!("[{}]", text.lines().collect::<Vec<_>>().join(",")));
        Ok(())
    }

    /// Prints the rows, escaping control characters if stdout is a terminal.
    pub fn print(&self, columns: &[Column], rows: &[Row]) -> Result<()> {
        let text = self.render(columns, rows)?;
        match terminal::stdout_is_terminal() {
            true => out::bytes(escape::text(&text).as_bytes()),
            false => out::bytes(text.as_bytes()),
        }
        Ok(())
    }
}

/// Encodes the fields in row order, which `serde_json`'s maps would not preserve.
fn json_line(row: &Row) -> String {
    let field = |(name, value): &(&str, Value)| format!("{}:{value}", Value::from(*name));
    let fields: Vec<String> = row.fields.iter().map(field).collect();
    format!("{{{}}}", fields.join(","))
}

fn default_table(columns: &[Column], rows: &[Row]) -> String {
    let titles: Vec<&str> = columns.iter().map(|(title, _)| *title).collect();
    let mut table = Table::new(&titles);
    for row in rows {
        table.row(columns.iter().map(|(_, field)| row.cell(field)));
    }
    table.render()
}

fn cell(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

/// The title of the default column for `field`, or else its name in capitals, such as `CREATED AT`.
fn title(field: &str, columns: &[Column]) -> String {
    const IRREGULAR: &[Column] = &[
        ("", "Self"),
        ("SIZE", "VirtualSize"),
        ("TLS STATUS", "TLSStatus"),
    ];
    if let Some((title, _)) = columns
        .iter()
        .chain(IRREGULAR)
        .find(|(_, name)| *name == field)
    {
        return (*title).to_owned();
    }
    let mut title = String::new();
    let mut after_lowercase = false;
    for letter in field.chars() {
        if after_lowercase && letter.is_uppercase() {
            title.push(' ');
        }
        after_lowercase = letter.is_lowercase();
        title.push(letter.to_ascii_uppercase());
    }
    title
}

/// Interprets the literal `\t` and `\n` that a shell passes through.
fn unescape(text: &str) -> String {
    text.replace("\\t", "\t").replace("\\n", "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: &[Column] = &[("CONTAINER ID", "ID"), ("NAMES", "Names")];

    fn rows() -> Vec<Row> {
        let row = |id: &str, name: &str| {
            Row::default()
                .with("ID", id)
                .with("Names", name)
                .with("Size", 3)
        };
        vec![row("abc", "web"), row("def", "db")]
    }

    fn check(format: Option<&str>, expected: &str) {
        let rendered =
            Format::parse(format, false).and_then(|format| format.render(COLUMNS, &rows()));
        assert_eq!(rendered.unwrap(), expected, "{format:?}");
    }

    #[test]
    fn renders_each_format() {
        check(
            None,
            "CONTAINER ID   NAMES\nabc            web\ndef            db\n",
        );
        check(Some("{{.ID}}:{{.Names}}"), "abc:web\ndef:db\n");
        check(
            Some("json"),
            "{\"ID\":\"abc\",\"Names\":\"web\",\"Size\":3}\n{\"ID\":\"def\",\"Names\":\"db\",\"Size\":3}\n",
        );
        check(
            Some(r"table {{.Names}}\t{{.Size}}"),
            "NAMES     SIZE\nweb       3\ndb        3\n",
        );
    }

    #[test]
    fn rejects_invalid_formats() {
        for bad in ["yaml", "{{.ID", "{{.Nope}}"] {
            let rendered =
                Format::parse(Some(bad), false).and_then(|format| format.render(COLUMNS, &rows()));
            assert!(rendered.is_err(), "{bad}");
        }
    }
}
