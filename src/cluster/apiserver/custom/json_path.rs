//! JSONPath for printer columns. This is kubectl's dialect, in which names may contain dashes and escaped
//! dots, unlike in RFC 9535.

use serde_json::Value;

/// The first value that a path selects.
pub(super) fn first<'v>(value: &'v Value, path: &str) -> Option<&'v Value> {
    let path = path.trim_start_matches('.');
    if path.is_empty() {
        return Some(value);
    }
    let Some(inside) = path.strip_prefix('[') else {
        let is_end = |(offset, character): &(usize, char)| {
            matches!(character, '.' | '[') && !path[..*offset].ends_with('\\')
        };
        let (name, rest) = path.split_at(
            path.char_indices()
                .find(is_end)
                .map_or(path.len(), |(offset, _)| offset),
        );
        return first(value.get(name.replace('\\', ""))?, rest);
    };
    if let Some(filter) = inside.strip_prefix("?(") {
        let (condition, rest) = filter.split_once(")]")?;
        let mut selected = value
            .as_array()?
            .iter()
            .filter(|item| matches_filter(item, condition));
        return selected.find_map(|item| first(item, rest));
    }
    let (index, rest) = inside.split_once(']')?;
    match index.split(':').next()?.parse::<isize>() {
        Ok(index) if index < 0 => first(
            value
                .as_array()?
                .iter()
                .nth_back(index.unsigned_abs() - 1)?,
            rest,
        ),
        Ok(index) => first(value.get(index.unsigned_abs())?, rest),
        Err(_) if matches!(index, "*" | ":") => {
            value.as_array()?.iter().find_map(|item| first(item, rest))
        }
        Err(_) => first(value.get(unquoted(index))?, rest),
    }
}

/// Evaluates a filter: `@.type=="Ready"`, `@.type!="Ready"` or `@.type`.
fn matches_filter(item: &Value, condition: &str) -> bool {
    let lookup = |path: &str| first(item, path.trim().trim_start_matches('@'));
    let equals = |(path, literal): (&str, &str)| {
        lookup(path).map(|value| {
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned)
                == unquoted(literal)
        })
    };
    match (condition.split_once("=="), condition.split_once("!=")) {
        (Some(sides), _) => equals(sides) == Some(true),
        (None, Some(sides)) => equals(sides) == Some(false),
        (None, None) => lookup(condition).is_some(),
    }
}

fn unquoted(text: &str) -> &str {
    text.trim().trim_matches(['"', '\''])
}

#[test]
fn selects_as_kubectl_does() {
    let conditions =
        serde_json::json!([{ "type": "A", "n": 1 }, { "type": "Ready", "n": 2, "x-y": 3 }]);
    let value = serde_json::json!({ "labels": { "a.b/c": 4 }, "list": conditions });
    for (path, expected) in [
        (r#".list[?(@.type == "Ready")].n"#, Some(2)),
        (".list[?(@.type!='Ready')].n", Some(1)),
        (".list[*].x-y", Some(3)),
        (".list[-1:].n", Some(2)),
        (".list[0].n", Some(1)),
        (r".labels.a\.b/c", Some(4)),
        (".labels['a.b/c']", Some(4)),
        (".list[2].n", None),
        (".list[", None),
    ] {
        assert_eq!(
            first(&value, path).and_then(Value::as_i64),
            expected,
            "{path}"
        );
    }
}
