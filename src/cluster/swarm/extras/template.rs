//! Expands Docker's templates, such as `web-{{.Task.Slot}}`, in a service's environment, hostname and mounts.
//!
//! Service variables are known when the service is created, but node and task variables only where the task
//! runs. Plain placeholders are therefore filled in two passes. Any other template is rendered once, as soon
//! as all of its variables are known.

use orc_base::{Error, Result};

use crate::extras::render::render;
use crate::extras::variables::{TASK_VARIABLES, Variables};

/// The prefix of the variables that hold service labels.
const LABEL_PREFIX: &str = ".Service.Labels.";

pub fn is_template(text: &str) -> bool {
    text.contains("{{")
}

/// Expands `text` on the node, where the task's variables are known.
pub fn expand(text: &str, variables: &Variables) -> Result<String> {
    fill_placeholders(text, variables).or_else(|_| render(text, variables, None))
}

/// Expands as much as the service's variables allow, and leaves the rest for the node. Fails with `Invalid`
/// if no task could expand the template.
pub fn expand_partial(text: &str, variables: &Variables) -> Result<String> {
    if let Ok(filled) = fill_placeholders(text, variables) {
        return Ok(filled);
    }
    if let Some(rendered) = render(text, variables, None)
        .ok()
        .filter(|text| !is_template(text))
    {
        return Ok(rendered);
    }
    let mut sample = variables.clone();
    sample.extend(TASK_VARIABLES.map(|name| (name.to_owned(), "1".to_owned())));
    render(text, &sample, None).map(|_| text.to_owned())
}

/// Fills in the known plain placeholders and keeps those of the node and task. Fails with `Invalid` on any
/// other action.
fn fill_placeholders(text: &str, variables: &Variables) -> Result<String> {
    let mut filled = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("{{") {
        let invalid = |reason: &str| Error::invalid(format!("invalid template `{text}`: {reason}"));
        let (inner, after) = after
            .split_once("}}")
            .ok_or_else(|| invalid("`{{` has no closing `}}`"))?;
        let name = variable_name(inner);
        filled.push_str(before);
        match variables.get(&name) {
            Some(value) => filled.push_str(value),
            None if TASK_VARIABLES.contains(&name.as_str()) => {
                filled.push_str(&format!("{{{{{name}}}}}"));
            }
            // A label that the service does not have expands to nothing.
            None if name.starts_with(LABEL_PREFIX) && !name.contains([' ', '|']) => {}
            None => return Err(invalid("not a plain placeholder")),
        }
        rest = after;
    }
    filled.push_str(rest);
    Ok(filled)
}

/// The variable that a placeholder refers to. `index .Service.Labels "a"` becomes `.Service.Labels.a`.
fn variable_name(inner: &str) -> String {
    let inner = inner.trim();
    let indexed = inner.strip_prefix("index ").and_then(|rest| {
        let (map, key) = rest.trim().split_once(' ')?;
        let key = key.trim().strip_prefix('"')?.strip_suffix('"')?;
        Some(format!("{map}.{key}"))
    });
    indexed.unwrap_or_else(|| inner.to_owned())
}

/// Turns a string from a Compose file into a template. Only references to the service, node or task are
/// expanded. Other braces belong to the application, as in `{{.Name}} is down`, and are escaped.
pub fn escape(text: &str, variables: &Variables) -> String {
    let mut names =
        TASK_VARIABLES
            .into_iter()
            .chain([".Service.ID", ".Service.Name", ".Service.Labels"]);
    if names.any(|name| text.contains(name)) && expand_partial(text, variables).is_ok() {
        return text.to_owned();
    }
    let mut parts = text.split("{{");
    let mut escaped = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let placeholder = fill_placeholders(&["{{", part].concat(), variables);
        escaped += &placeholder.unwrap_or_else(|_| [r#"{{"{{"}}"#, part].concat());
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fills_known_placeholders() {
        let variables = Variables::from([
            (".Service.Name".to_owned(), "web".to_owned()),
            (".Service.Labels.a.b".to_owned(), "x".to_owned()),
        ]);
        for (text, expected) in [
            ("plain }} text", "plain }} text"),
            ("{{.Service.Name}}-{{ .Task.Slot }}", "web-{{.Task.Slot}}"),
            (
                "{{index .Service.Labels \"a.b\"}}{{.Service.Labels.none}}!",
                "x!",
            ),
        ] {
            assert_eq!(fill_placeholders(text, &variables).unwrap(), expected);
        }
        for bad in ["{{.Task.Slot", "{{.Env}}", "{{env \"HOME\"}}"] {
            assert!(fill_placeholders(bad, &variables).is_err(), "{bad}");
        }
        let task_variables = Variables::from([(".Task.Slot".to_owned(), "3".to_owned())]);
        assert_eq!(
            fill_placeholders("web-{{.Task.Slot}}", &task_variables).unwrap(),
            "web-3"
        );
    }

    #[test]
    fn escaped_text_is_literal_except_for_placeholders() {
        let service = Variables::from([(".Service.Name".to_owned(), "web".to_owned())]);
        let task = Variables::from([(".Task.Slot".to_owned(), "3".to_owned())]);
        let on_node = |text: &str| {
            let stored = expand_partial(&escape(text, &service), &service).unwrap();
            expand(&stored, &task).unwrap()
        };
        for text in [
            "{{.Name}} is down",
            "{{",
            "{{{a}}}",
            "{{{{",
            "a {{- 1 -}} b",
            "{{.}}",
            "{{.Service}}",
            r#"{{"x"}}"#,
            "{{/* */}}",
        ] {
            assert_eq!(on_node(text), text);
        }
        assert_eq!(
            on_node("{{.Name}} {{.Service.Name}}.{{ .Task.Slot }}"),
            "{{.Name}} web.3"
        );
        assert_eq!(on_node(r#"{{if eq .Task.Slot "3"}}a{{end}}"#), "a");
    }

    #[test]
    fn complex_templates_wait_for_their_variables() {
        let mut variables = Variables::from([(".Service.Name".to_owned(), "web".to_owned())]);
        let early = |text| expand_partial(text, &variables);
        assert_eq!(early(r#"{{printf "%s!" .Service.Name}}"#).unwrap(), "web!");
        let late =
            r#"{{if eq .Task.Slot "1"}}first{{else}}{{join "-" .Service.Name .Task.Slot}}{{end}}"#;
        assert_eq!(early(late).unwrap(), late);
        for bad in ["{{.Task.Slot", "{{.Env}}", "{{env \"HOME\"}}"] {
            assert!(early(bad).is_err(), "{bad}");
        }
        variables.insert(".Task.Slot".into(), "3".into());
        assert_eq!(expand(late, &variables).unwrap(), "web-3");
    }
}
