//! Docker's templates in a service's variables, host name and mounts: `web-{{.Task.Slot}}`.
//!
//! What they say of the service is known when it is made, what they say of the node and the task only
//! where the task runs. So a text is filled in twice, each time with what is known; Go's templates have
//! much more, of which Docker's users have no use here.

use orc_base::{Error, Result};

use crate::extras::variables::{OF_TASK, Variables};

/// A label of the service, by its key behind the dot.
const LABEL: &str = ".Service.Labels.";

/// Whether a text still asks something.
pub fn asks(text: &str) -> bool {
    text.contains("{{")
}

/// Fills in what is known and leaves what can be known later. `Invalid` for what never can.
pub fn fill(text: &str, facts: &Variables) -> Result<String> {
    let mut filled = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("{{") {
        let wrong = |why: &str| Error::invalid(format!("invalid template `{text}`: {why}"));
        let (inner, after) = after
            .split_once("}}")
            .ok_or_else(|| wrong("`{{` has no closing `}}`"))?;
        let name = name(inner);
        filled.push_str(before);
        match facts.get(&name) {
            Some(value) => filled.push_str(value),
            None if OF_TASK.contains(&name.as_str()) => filled.push_str(&format!("{{{{{name}}}}}")),
            // A service without this label.
            None if name.starts_with(LABEL) => {}
            None => {
                let known = OF_TASK.join(", ");
                return Err(wrong(&format!(
                    "unknown placeholder `{}`: use .Service.ID, .Service.Name, .Service.Labels, {known}",
                    inner.trim()
                )));
            }
        }
        rest = after;
    }
    filled.push_str(rest);
    Ok(filled)
}

/// What is asked: `.Task.Slot`, and `index .Service.Labels "a"` as `.Service.Labels.a`.
fn name(inner: &str) -> String {
    let inner = inner.trim_matches('-').trim();
    let indexed = inner.strip_prefix("index ").and_then(|rest| {
        let (map, key) = rest.trim().split_once(' ')?;
        let key = key.trim().strip_prefix('"')?.strip_suffix('"')?;
        Some(format!("{map}.{key}"))
    });
    indexed.unwrap_or_else(|| inner.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fills_in_what_is_known() {
        let facts = Variables::from([
            (".Service.Name".to_owned(), "web".to_owned()),
            (".Service.Labels.a.b".to_owned(), "x".to_owned()),
        ]);
        for (text, wanted) in [
            ("plain }} text", "plain }} text"),
            ("{{.Service.Name}}-{{ .Task.Slot }}", "web-{{.Task.Slot}}"),
            (
                "{{index .Service.Labels \"a.b\"}}{{.Service.Labels.none}}!",
                "x!",
            ),
        ] {
            assert_eq!(fill(text, &facts).unwrap(), wanted);
        }
        for bad in ["{{.Task.Slot", "{{.Env}}", "{{env \"HOME\"}}"] {
            assert!(fill(bad, &facts).is_err(), "{bad}");
        }
        let later = Variables::from([(".Task.Slot".to_owned(), "3".to_owned())]);
        assert_eq!(fill("web-{{.Task.Slot}}", &later).unwrap(), "web-3");
    }
}
