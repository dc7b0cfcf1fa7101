//! The log options that describe a container in its entries: `labels`, `env`, their `-regex` forms, and
//! `tag`, which is a Go template.

use std::collections::BTreeMap;
use std::fmt;

use gotmpl::{MissingKey, Template, TemplateError, ToValue, Value};
use orc_base::{Context, Error, Result};
use orc_host::container::Container;
use regex_lite::Regex;

/// The log drivers that orc has.
pub const DRIVERS: [&str; 6] = [
    "fluentd",
    "journald",
    "json-file",
    "local",
    "none",
    "syslog",
];
/// The longest tag, and the longest padding or separator in one.
const MAX_TAG_BYTES: usize = 4096;
const MAX_ITERATIONS: u64 = 10_000;

/// The labels and variables that the options select.
pub fn extra_attributes(container: &Container) -> Result<BTreeMap<String, String>> {
    let options = &container.spec.log.options;
    let labels = container.labels.iter();
    let labels: Vec<_> = labels
        .map(|(name, value)| (&name[..], &value[..]))
        .collect();
    let variables = container.env.iter().filter_map(|item| item.split_once('='));
    let mut selected = BTreeMap::new();
    for (key, pairs) in [("labels", labels), ("env", variables.collect())] {
        let names = options.get(key).map_or("", String::as_str);
        let pattern = options.get(&format!("{key}-regex"));
        let pattern = pattern.filter(|pattern| !pattern.is_empty());
        let pattern = pattern.map(|pattern| Regex::new(pattern)).transpose();
        let pattern = pattern
            .map_err(|error| Error::invalid(format!("invalid log option {key}-regex: {error}")))?;
        for (name, value) in pairs {
            if names.split(',').any(|listed| listed == name)
                || pattern.as_ref().is_some_and(|item| item.is_match(name))
            {
                selected.insert(name.to_owned(), value.to_owned());
            }
        }
    }
    Ok(selected)
}

/// The `attrs` of `json-file` entries: the [`extra_attributes`] labels and variables, plus the tag if one is set.
pub fn attributes(container: &Container, hostname: &str) -> Result<BTreeMap<String, String>> {
    let mut attributes = extra_attributes(container)?;
    let tag = tag(container, hostname)?.filter(|tag| !tag.is_empty());
    attributes.extend(tag.map(|tag| ("tag".into(), tag)));
    Ok(attributes)
}

/// The prefix that `logs --details` prints before each line: the [`attributes`] and a space.
pub fn details(container: &Container, hostname: &str) -> Result<String> {
    let escape = |text: &str| orc_base::url::encode(text).to_string().replace("%20", "+");
    let pairs = attributes(container, hostname)?.into_iter();
    let pairs = pairs.map(|(name, value)| format!("{}={}", escape(&name), escape(&value)));
    Ok(pairs.collect::<Vec<_>>().join(",") + " ")
}

/// The rendered `tag` option, if it is set. `hostname` is the host's.
pub fn tag(container: &Container, hostname: &str) -> Result<Option<String>> {
    let source = container.spec.log.options.get("tag");
    let Some(source) = source.filter(|source| !source.is_empty()) else {
        return Ok(None);
    };
    render(source, &fields(container, hostname)?)
        .map(Some)
        .map_err(|error| Error::invalid(error.to_string()))
        .context(|| "invalid log option tag")
}

/// The fields and methods of Docker's `logger.Info`.
fn fields(container: &Container, hostname: &str) -> Result<Value> {
    let short = |id: &str| {
        let digits = id.trim_start_matches("sha256:");
        digits.get(..12).unwrap_or(digits).to_value()
    };
    let fields = BTreeMap::from([
        ("ID", short(&container.id)),
        ("FullID", container.id.to_value()),
        ("Name", container.name.to_value()),
        ("ImageID", short(&container.image_id)),
        ("ImageFullID", container.image_id.to_value()),
        ("ImageName", container.spec.image.to_value()),
        ("DaemonName", "docker".to_value()),
        ("Hostname", hostname.to_value()),
        ("Command", container.args.join(" ").to_value()),
        ("ExtraAttributes", extra_attributes(container)?.to_value()),
        ("Config", container.spec.log.options.to_value()),
        ("ContainerID", container.id.to_value()),
        ("ContainerName", format!("/{}", container.name).to_value()),
        ("ContainerEntrypoint", container.args.first().to_value()),
        ("ContainerArgs", container.args.get(1..).to_value()),
        ("ContainerImageID", container.image_id.to_value()),
        ("ContainerImageName", container.spec.image.to_value()),
        ("ContainerEnv", container.env.to_value()),
        ("ContainerLabels", container.labels.to_value()),
    ]);
    Ok(fields.to_value())
}

fn render(source: &str, fields: &Value) -> gotmpl::Result<String> {
    // In Go a missing field is an error and a missing key is not, but `gotmpl` has only maps.
    let maps = [".ContainerLabels", ".ExtraAttributes", ".Config"];
    let missing = if maps.iter().any(|map| source.contains(map)) {
        MissingKey::Invalid
    } else {
        MissingKey::Error
    };
    let mut template = Template::new("tag").missing_key(missing);
    for name in [
        "index", "join", "lower", "pad", "split", "truncate", "upper",
    ] {
        template = template.func(name, move |arguments| call_function(name, arguments));
    }
    let mut tag = BoundedWriter(String::new());
    template
        .max_range_iters(MAX_ITERATIONS)
        .parse(&source.replace(".ExtraAttributes nil", ".ExtraAttributes"))?
        .execute_fmt(&mut tag, fields)?;
    Ok(tag.0)
}

fn call_function(name: &str, arguments: &[Value]) -> gotmpl::Result<Value> {
    let invalid = || TemplateError::Exec(format!("invalid arguments for `{name}`"));
    let number = |value: &Value| {
        let number = value
            .as_int()
            .and_then(|number| usize::try_from(number).ok());
        number
            .filter(|number| *number <= MAX_TAG_BYTES)
            .ok_or_else(invalid)
    };
    let text = match (name, arguments) {
        ("index", [value, key]) => match value.index(key)? {
            Value::Nil => String::new(),
            found => return Ok(found),
        },
        ("split", [Value::String(text), Value::String(separator)]) => {
            return Ok(text.split(&**separator).collect::<Vec<_>>().to_value());
        }
        ("join", [Value::List(items), Value::String(separator)])
            if items.len() * separator.len() <= MAX_TAG_BYTES =>
        {
            let items: Vec<_> = items.iter().map(Value::to_string).collect();
            items.join(&**separator)
        }
        ("lower", [Value::String(text)]) => text.to_lowercase(),
        ("upper", [Value::String(text)]) => text.to_uppercase(),
        ("truncate", [Value::String(text), length]) => text.chars().take(number(length)?).collect(),
        ("pad", [Value::String(text), _, _]) if text.is_empty() => String::new(),
        ("pad", [Value::String(text), before, after]) => {
            let (before, after) = (" ".repeat(number(before)?), " ".repeat(number(after)?));
            format!("{before}{text}{after}")
        }
        _ => return Err(invalid()),
    };
    Ok(text.into())
}

/// Fails beyond [`MAX_TAG_BYTES`] bytes.
struct BoundedWriter(String);

impl fmt::Write for BoundedWriter {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if self.0.len() + text.len() > MAX_TAG_BYTES {
            return Err(fmt::Error);
        }
        self.0.push_str(text);
        Ok(())
    }
}
