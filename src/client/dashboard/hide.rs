//! Takes what may be secret out of a document before it reaches the page.
//!
//! Nothing is judged by its name or form. A value is hidden for its [`Place`]: one where users write free text, such as
//! a variable, a config, a command's arguments or a label. The values of a document's variables and configs are also
//! masked in the rest of it, except in the names that identify things.

use std::collections::BTreeSet;

use orc_base::redact;
use orc_host::container::SCHEDULE_LABEL;
use serde_json::Value;

use crate::vault::Vault;

/// Stands for a value that cannot be revealed.
const HIDDEN: &str = "<hidden>";
/// A shorter value is part of too many words and numbers, and no secret.
const MIN_MASKED_BYTES: usize = 4;

/// The keys of names and states, and how other such keys end.
const NAME_KEYS: &str = "Destination Driver Id Name Names NetworkMode Source Status Target Type WorkingDir apiVersion by commit \
    kind mountPath name namespace phase resourceVersion source status target time type uid working_dir";
const NAME_SUFFIXES: [&str; 7] = ["Name", "_name", "/name", "ID", "At", "Time", "Timestamp"];
/// The labels and annotations that tools fill with names.
const TOOL_PREFIXES: [&str; 4] = [
    "com.docker.",
    "deployment.kubernetes.io/",
    "io.kubernetes.",
    "org.opencontainers.",
];

/// The vocabulary of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Docker,
    /// Docker's events. Nothing in them can be revealed.
    Events,
    /// A Compose file in the long syntax, or a list of such.
    Compose,
    Kubernetes,
    /// Secret objects. Nothing in them can be revealed.
    Secrets,
    /// Objects of a kind whose fields are unknown.
    CustomResources,
}

#[derive(Clone, Copy)]
enum Place {
    /// `NAME=VALUE` strings, objects with a `value`, or values by name.
    Variables,
    /// The text of a config, or such texts by name.
    Contents,
    /// A program and its arguments, as a string or a list.
    Command,
    Arguments,
    /// `exec_start: COMMAND`.
    ExecEvent,
    Labels,
    /// Every string in it.
    Opaque,
    Other,
}

fn place(format: Format, key: &str, value: &Value) -> Place {
    let is_compose = format == Format::Compose;
    match (key, value) {
        ("Env" | "env" | "httpHeaders", Value::Array(_))
        | ("environment", Value::Array(_) | Value::Object(_))
        | ("args", Value::Object(_)) => Place::Variables,
        ("spec" | "data" | "stringData", _) if format == Format::CustomResources => Place::Opaque,
        ("data" | "binaryData" | "stringData", _) if !is_compose => Place::Contents,
        ("content" | "dockerfile_inline", Value::String(_)) => Place::Contents,
        (
            "Cmd" | "Command" | "Entrypoint" | "Path" | "Test" | "command" | "entrypoint" | "test",
            Value::String(_) | Value::Array(_),
        ) => Place::Command,
        ("before" | "after" | "verify", Value::String(_) | Value::Array(_)) if is_compose => {
            Place::Command
        }
        ("Args" | "args", _) => Place::Arguments,
        ("Action" | "status", Value::String(_)) if format == Format::Events => Place::ExecEvent,
        // Those of Kubernetes are short names, by which objects are selected.
        ("labels", _) if !is_compose => Place::Other,
        ("Annotations" | "Attributes" | "Labels" | "annotations" | "labels", _) => Place::Labels,
        // The options of drivers, HTTP headers, and the command of a build cache record.
        (
            "DriverOpts" | "Options" | "driver_opts" | "mountOptions" | "options" | "parameters"
            | "volumeAttributes",
            _,
        )
        | (
            "headers" | "requestHeaderModifier" | "responseHeaderModifier" | "response_headers",
            _,
        )
        | ("Description", Value::String(_)) => Place::Opaque,
        // A log driver's. That of a container has other types too.
        ("Config", Value::Object(options)) if options.values().all(Value::is_string) => {
            Place::Opaque
        }
        _ if is_compose && key.starts_with("x-") && !key.starts_with("x-orc-") => Place::Opaque,
        _ => Place::Other,
    }
}

/// Hides the values of a document, and puts those that the user may ask for into `vault`.
pub(crate) fn hide(document: &mut Value, format: Format, vault: &Vault) {
    // The objects of a list have nothing to do with each other. The revisions of a project do.
    let mut lists = ["", "/items", "/rows"].into_iter();
    let list = lists.find(|list| document.pointer(list).is_some_and(Value::is_array));
    if let Some(list) = list.filter(|_| format != Format::Compose)
        && let Some(Value::Array(items)) = document.pointer_mut(list)
    {
        return items.iter_mut().for_each(|item| hide(item, format, vault));
    }
    let mut hider = Hider {
        format,
        vault: (!matches!(format, Format::Events | Format::Secrets)).then_some(vault),
        known: BTreeSet::new(),
    };
    hider.learn(document);
    hider.other("", document);
}

/// Masks the values of `variables`, each a `NAME=VALUE`, in a text.
pub(crate) fn mask(text: &mut String, variables: &[String]) {
    let mut hider = Hider {
        format: Format::Docker,
        vault: None,
        known: BTreeSet::new(),
    };
    hider.learn(&serde_json::json!({ "Env": variables }));
    hider.mask(text);
}

struct Hider<'a> {
    format: Format,
    vault: Option<&'a Vault>,
    /// The values to mask.
    known: BTreeSet<String>,
}

impl Hider<'_> {
    /// Collects the values of variables and configs.
    fn learn(&mut self, value: &Value) {
        for item in value.as_array().into_iter().flatten() {
            self.learn(item);
        }
        for (key, member) in value.as_object().into_iter().flatten() {
            let mut texts = Vec::new();
            if let Place::Variables | Place::Contents = place(self.format, key, member) {
                let items = member.as_array().into_iter().flatten();
                texts.extend(items.filter_map(|item| match item {
                    Value::String(text) => Some(text.split_once('=')?.1),
                    other => other["value"].as_str(),
                }));
                let members = member.as_object().into_iter().flatten();
                texts.extend(members.filter_map(|(_, value)| value.as_str()));
                texts.extend(member.as_str());
            }
            let texts = texts.into_iter().map(str::trim);
            let texts = texts.filter(|text| text.len() >= MIN_MASKED_BYTES);
            self.known.extend(
                texts
                    .filter(|text| !matches!(*text, "true" | "false"))
                    .map(str::to_owned),
            );
            self.learn(member);
        }
    }

    /// Handles a value that is in no special place, under `key`.
    fn other(&self, key: &str, value: &mut Value) {
        match value {
            Value::String(text) if matches!(key, "image" | "Image") => *text = redact::image(text),
            Value::String(text) => {
                if !self.known.is_empty() && !is_name(key) {
                    self.mask(text);
                }
                *text = redact::logins(std::mem::take(text));
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.other(key, item)),
            Value::Object(members) => {
                for (key, member) in members {
                    self.member(key, member);
                }
            }
            _ => {}
        }
    }

    fn member(&self, key: &str, value: &mut Value) {
        match (place(self.format, key, value), value) {
            (Place::Variables, Value::Array(items)) => {
                for item in items {
                    match item {
                        Value::String(text) => self.after(text, "="),
                        other => other.get_mut("value").into_iter().for_each(|v| self.all(v)),
                    }
                }
            }
            (Place::Variables, Value::Object(members)) => {
                for member in members.values_mut() {
                    if member.is_number() || member.is_boolean() {
                        *member = member.to_string().into();
                    }
                    self.all(member);
                }
            }
            (Place::Contents, Value::Object(members)) => {
                for (key, member) in members {
                    match member {
                        // A ControllerRevision has a template there.
                        Value::Object(_) => self.member(key, member),
                        _ => self.all(member),
                    }
                }
            }
            (Place::Command, Value::String(text)) => self.command_line(text),
            (Place::Command, Value::Array(words)) => {
                let kind = words.first().and_then(Value::as_str);
                let start = usize::from(matches!(kind, Some("CMD" | "CMD-SHELL")));
                for (index, word) in words.iter_mut().enumerate().skip(start) {
                    match word {
                        Value::String(text) if index == start => self.command_line(text),
                        _ => self.argument(word),
                    }
                }
            }
            (Place::Arguments, Value::Array(words)) => {
                words.iter_mut().for_each(|word| self.argument(word));
            }
            (Place::ExecEvent, Value::String(text)) => {
                if let Some((event, line)) = text.split_once(": ") {
                    let mut line = line.to_owned();
                    self.command_line(&mut line);
                    *text = format!("{event}: {line}");
                }
            }
            (Place::Labels, Value::Object(labels)) => {
                for (key, label) in labels {
                    if !self.is_harmless_label(key, label) {
                        self.all(label);
                    }
                }
            }
            (Place::Other, value) => self.other(key, value),
            (_, value) => self.all(value),
        }
    }

    fn is_harmless_label(&self, key: &str, value: &Value) -> bool {
        let is_attribute = matches!(key, "exitCode" | "name" | "signal");
        // orc also keeps whole specs and commands in its keys.
        let is_word = |text: &str| !text.contains(['{', ' ']);
        is_tool_key(key)
            || (self.format == Format::Events && is_attribute)
            || key == SCHEDULE_LABEL
            || (key.starts_with("orc.dev/") && value.as_str().is_some_and(is_word))
    }

    /// Keeps the program.
    fn command_line(&self, text: &mut String) {
        let end = text.find(char::is_whitespace).unwrap_or(text.len());
        let (mut program, rest) = (text[..end].to_owned(), text[end..].trim_start());
        // A shell's command can start with variables.
        if program.contains('=') {
            *text = self.marker(text);
            return;
        }
        self.mask(&mut program);
        if !rest.is_empty() {
            program = format!("{program} {}", self.marker(rest));
        }
        *text = program;
    }

    /// Keeps the name of an option: `-a`, `--name` or `--name=`.
    fn argument(&self, word: &mut Value) {
        let is_option = |name: &str| match name.strip_prefix("--") {
            Some(long) => long.chars().all(|c| c.is_ascii_lowercase() || c == '-'),
            None => name.len() == 2 && name.starts_with('-'),
        };
        match word {
            Value::String(text) if is_option(text.split('=').next().unwrap_or_default()) => {
                self.after(text, "=");
            }
            _ => self.all(word),
        }
    }

    /// Hides what follows the first `separator`.
    fn after(&self, text: &mut String, separator: &str) {
        if let Some((name, value)) = text.split_once(separator) {
            *text = format!("{name}{separator}{}", self.marker(value));
        }
    }

    fn all(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.marker(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.all(item)),
            Value::Object(members) => members.values_mut().for_each(|member| self.all(member)),
            _ => {}
        }
    }

    /// Hides each occurrence of a known value. Those that overlap are hidden together.
    fn mask(&self, text: &mut String) {
        let mut ranges = Vec::new();
        for value in &self.known {
            let found = text.match_indices(value.as_str());
            ranges.extend(found.map(|(start, _)| (start, start + value.len())));
        }
        ranges.sort_unstable();
        ranges.dedup_by(|next, merged| {
            let overlaps = next.0 < merged.1;
            if overlaps {
                merged.1 = merged.1.max(next.1);
            }
            overlaps
        });
        for (start, end) in ranges.into_iter().rev() {
            let marker = self.marker(&text[start..end]);
            text.replace_range(start..end, &marker);
        }
    }

    fn marker(&self, value: &str) -> String {
        match self.vault {
            _ if value.is_empty() => String::new(),
            Some(vault) => vault.store(value),
            None => HIDDEN.to_owned(),
        }
    }
}

fn is_tool_key(key: &str) -> bool {
    TOOL_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

fn is_name(key: &str) -> bool {
    is_tool_key(key)
        || NAME_KEYS.split(' ').any(|name| name == key)
        || NAME_SUFFIXES.iter().any(|suffix| key.ends_with(suffix))
}

#[cfg(test)]
mod tests;
