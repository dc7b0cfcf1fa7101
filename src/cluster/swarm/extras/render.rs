//! Renders Go templates with the context and the functions of Docker Swarm.

use std::collections::BTreeMap;
use std::fmt;

use gotmpl::{MissingKey, Template, TemplateError, Value};
use orc_base::{Error, Result};

use crate::extras::variables::Variables;

/// Limits on the cost of rendering a template.
const MAX_OUTPUT_BYTES: usize = 4 << 20;
const MAX_ITERATIONS: u64 = 100_000;

/// The container data available to the template of a secret or config.
#[derive(Default)]
pub struct Payloads {
    /// For `env "NAME"`.
    pub env: BTreeMap<String, String>,
    /// For `secret "TARGET"`, by the path in the container.
    pub secrets: BTreeMap<String, String>,
    /// For `config "TARGET"`, by the path in the container.
    pub configs: BTreeMap<String, String>,
}

/// Renders `text`. If `payloads` is given, the text may be a secret, so errors do not quote it.
pub fn render(text: &str, variables: &Variables, payloads: Option<Payloads>) -> Result<String> {
    let mut template = Template::new("expansion")
        .missing_key(MissingKey::Error)
        .max_range_iters(MAX_ITERATIONS)
        .func("join", join)
        .func("index", index);
    let mut subject = format!("invalid template `{text}`");
    if let Some(Payloads {
        env,
        secrets,
        configs,
    }) = payloads
    {
        subject = "invalid template".to_owned();
        template = template
            .func("env", move |args: &[Value]| {
                Ok(Value::from(
                    env.get(&string_arg(args, 0)).map_or("", String::as_str),
                ))
            })
            .func("secret", move |args: &[Value]| {
                lookup_target(&secrets, "secret", "/run/secrets/", args)
            })
            .func("config", move |args: &[Value]| {
                lookup_target(&configs, "config", "/", args)
            });
    }
    let invalid = |error: TemplateError| Error::invalid(format!("{subject}: {error}"));
    let mut output = BoundedWriter::default();
    let template = template.parse(text).map_err(invalid)?;
    template
        .execute_fmt(&mut output, &context(variables))
        .map_err(invalid)?;
    Ok(output.0)
}

/// `Node` and `Task` are omitted while they are unknown, so that referring to them fails.
fn context(variables: &Variables) -> Value {
    let with_prefix = |prefix: &str| -> BTreeMap<String, Value> {
        let member = |(name, value): (&String, &String)| {
            Some((
                name.strip_prefix(prefix)?.to_owned(),
                Value::from(value.as_str()),
            ))
        };
        variables.iter().filter_map(member).collect()
    };
    let mut all = BTreeMap::new();
    for (name, inner) in [
        ("Service", Some("Labels")),
        ("Node", Some("Platform")),
        ("Task", None),
    ] {
        let mut members = with_prefix(&format!(".{name}."));
        members.retain(|member, _| !member.contains('.'));
        if members.is_empty() {
            continue;
        }
        if let Some(inner) = inner {
            members.insert(
                inner.to_owned(),
                with_prefix(&format!(".{name}.{inner}.")).into(),
            );
        }
        all.insert(name.to_owned(), Value::from(members));
    }
    all.into()
}

fn string_arg(args: &[Value], at: usize) -> String {
    args.get(at).map(ToString::to_string).unwrap_or_default()
}

/// `join SEPARATOR A B …`
fn join(args: &[Value]) -> gotmpl::Result<Value> {
    let Some((separator, parts)) = args.split_first() else {
        return Err(TemplateError::Exec("join needs a separator".into()));
    };
    let parts: Vec<String> = parts.iter().map(ToString::to_string).collect();
    Ok(parts.join(&separator.to_string()).into())
}

/// All maps hold strings, so a missing key yields an empty string.
fn index(args: &[Value]) -> gotmpl::Result<Value> {
    let mut args = args.iter();
    let first = args.next().cloned().unwrap_or(Value::Nil);
    Ok(match args.try_fold(first, |value, key| value.index(key))? {
        Value::Nil => Value::from(""),
        found => found,
    })
}

fn lookup_target(
    files: &BTreeMap<String, String>,
    kind: &str,
    directory: &str,
    args: &[Value],
) -> gotmpl::Result<Value> {
    let name = string_arg(args, 0);
    let found = files
        .get(&name)
        .or_else(|| files.get(&format!("{directory}{name}")));
    let found = found.map(|content| Value::from(content.as_str()));
    found.ok_or_else(|| TemplateError::Exec(format!("{kind} target {name} not found")))
}

#[derive(Default)]
struct BoundedWriter(String);

impl fmt::Write for BoundedWriter {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if self.0.len() + text.len() > MAX_OUTPUT_BYTES {
            return Err(fmt::Error);
        }
        self.0.push_str(text);
        Ok(())
    }
}
