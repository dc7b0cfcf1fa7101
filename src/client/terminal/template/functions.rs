//! The functions of Go's templates and of Docker's, and the methods of times, durations and ports.

use gotmpl::Value as Plain;
use orc_base::{Error, Result, Time};

use crate::template::value::{Value, ZERO_TIME};

/// The longest string that a template may compute or print.
const MAX_BYTES: usize = 16 << 20;

const NAMES: &str = "and call eq ge gt html index join js json le len lower lt ne not or pad print \
    printf println slice split title truncate upper urlquery";

/// The functions that return a column title unchanged in a table header.
pub(super) const HEADER_PASSTHROUGH: [&str; 7] = [
    "join", "json", "lower", "split", "title", "truncate", "upper",
];

/// Fails if there is no such function.
pub(super) fn check_defined(name: &str) -> Result<()> {
    if NAMES.split(' ').any(|known| known == name) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "unknown function `{name}` (available: {NAMES})"
    )))
}

pub(super) fn check_length(bytes: usize) -> Result<()> {
    if bytes <= MAX_BYTES {
        return Ok(());
    }
    Err(Error::exhausted(format!(
        "the output exceeds {MAX_BYTES} bytes"
    )))
}

/// Calls any function but `and` and `or`, which do not evaluate all their arguments.
pub(super) fn call(name: &str, arguments: &[Value]) -> Result<Value> {
    let text = match (name, arguments) {
        ("not", [value]) => return Ok(Value::bool(!value.is_true())),
        ("eq" | "ne" | "lt" | "le" | "gt" | "ge", _) => {
            let result = call_builtin(name, arguments, Value::comparable)?;
            return Ok(Value::bool(result == "true"));
        }
        // Release 0.1.0 accepted JSON's null here.
        ("len", [Value::Missing]) => return Ok(Value::int(0)),
        ("len", [value]) => {
            let length = value
                .length()
                .ok_or_else(|| type_error("take the length of", value))?;
            return Ok(Value::int(length as i64));
        }
        ("index", [value, keys @ ..]) => {
            return keys
                .iter()
                .try_fold(value.clone(), |value, key| index(&value, key));
        }
        ("slice", [Value::List(items), bounds @ ..]) if bounds.len() <= 3 => {
            let items = items.as_deref().unwrap_or_default();
            let bound = |at: usize, default| bounds.get(at).map_or(Ok(default), count);
            let part = items.get(bound(0, 0)?..bound(1, items.len())?);
            return Ok(Value::List(Some(part.ok_or_else(out_of_range)?.into())));
        }
        ("split", [text, separator]) => {
            let (text, separator) = (text.to_string(), separator.to_string());
            let parts = text.split(&separator);
            let parts = parts.filter(|part| !part.is_empty() || !separator.is_empty());
            return Ok(Value::List(Some(parts.map(Value::text).collect())));
        }
        ("print" | "println" | "printf" | "html" | "js" | "urlquery" | "slice" | "call", _) => {
            call_builtin(name, arguments, Value::printable)?
        }
        ("json", [value]) => value.to_json(),
        ("upper", [text]) => text.to_string().to_uppercase(),
        ("lower", [text]) => text.to_string().to_lowercase(),
        ("title", [text]) => title(&text.to_string()),
        ("join", [Value::Missing | Value::List(None), _]) => String::new(),
        ("join", [Value::List(Some(items)), separator]) => {
            let separator = separator.to_string();
            check_length(items.len().saturating_mul(separator.len()))?;
            Vec::from_iter(items.iter().map(Value::to_string)).join(&separator)
        }
        ("join", [other, _]) => return Err(type_error("join", other)),
        ("pad", [text, _, _]) if text.length() == Some(0) => String::new(),
        ("pad", [text, before, after]) => {
            let (before, after) = (count(before)?, count(after)?);
            check_length(before.saturating_add(after))?;
            format!("{}{text}{}", " ".repeat(before), " ".repeat(after))
        }
        ("truncate", [text, length]) => text.to_string().chars().take(count(length)?).collect(),
        _ => {
            return Err(Error::invalid(format!(
                "wrong number of arguments for `{name}`: got {}",
                arguments.len()
            )));
        }
    };
    check_length(text.len())?;
    Ok(Value::text(&text))
}

/// Calls a function of `gotmpl`, which exports them only to templates.
fn call_builtin(name: &str, arguments: &[Value], convert: fn(&Value) -> Plain) -> Result<String> {
    let operands: String = (0..arguments.len())
        .map(|at| format!(" (index . {at})"))
        .collect();
    let data = Plain::List(arguments.iter().map(convert).collect());
    gotmpl::execute(&format!("{{{{{name}{operands}}}}}"), &data)
        .map_err(|error| Error::invalid(format!("call `{name}`: {error}")))
}

fn index(value: &Value, key: &Value) -> Result<Value> {
    let byte = |bytes: &[u8]| -> Result<Value> {
        let byte = bytes.get(count(key)?).ok_or_else(out_of_range)?;
        Ok(Value::int(i64::from(*byte)))
    };
    match (value, key) {
        (
            Value::Map {
                entries,
                zero,
                has_ports: false,
            },
            Value::Scalar(Plain::String(_)),
        )
        | (
            Value::Map {
                entries,
                zero,
                has_ports: true,
            },
            Value::Port(_),
        ) => {
            let found = entries
                .as_ref()
                .and_then(|entries| entries.get(&key.to_string()));
            Ok(found.or(zero.as_deref()).cloned().unwrap_or(Value::Missing))
        }
        (Value::List(items), _) => {
            let found = items.as_deref().unwrap_or_default().get(count(key)?);
            found.cloned().ok_or_else(out_of_range)
        }
        (Value::Scalar(Plain::String(text)), _) => byte(text.as_bytes()),
        (Value::Bytes(bytes), _) => byte(bytes),
        _ => Err(type_error("index", value)),
    }
}

/// Go's `strings.Title`.
fn title(text: &str) -> String {
    let mut in_word = false;
    let mut titled = String::new();
    for letter in text.chars() {
        if in_word {
            titled.push(letter);
        } else {
            titled.extend(letter.to_uppercase());
        }
        in_word = letter.is_alphanumeric() || letter == '_';
    }
    titled
}

fn count(value: &Value) -> Result<usize> {
    let number = match value {
        Value::Scalar(Plain::Int(number)) => usize::try_from(*number).ok(),
        _ => None,
    };
    number.ok_or_else(|| Error::invalid(format!("expected a non-negative integer, got {value}")))
}

fn out_of_range() -> Error {
    Error::invalid("index out of range")
}

pub(super) fn type_error(verb: &str, value: &Value) -> Error {
    let shown = crate::table::truncate(&value.to_string(), 80);
    Error::invalid(format!("cannot {verb} {shown}"))
}

/// Calls a method; `None` if the value has no such method.
pub(super) fn call_method(value: &Value, name: &str, arguments: &[Value]) -> Option<Value> {
    Some(match (value, name, arguments) {
        (Value::Time(_) | Value::Duration(_), "String", []) => Value::text(&value.to_string()),
        (Value::Time(_), "UTC" | "Local", []) => value.clone(),
        (Value::Time(time), "IsZero", []) => Value::bool(&**time == ZERO_TIME),
        (Value::Time(time), "Unix", []) => Value::int(time.parse::<Time>().ok()?.secs()),
        (Value::Time(time), "UnixNano", []) => Value::int(time.parse::<Time>().ok()?.nanos()),
        (Value::Time(time), "Format", [layout]) => {
            Value::text(&format_time(time, &layout.to_string())?)
        }
        (Value::Duration(nanos), "Seconds", []) => Value::Scalar(Plain::Float(*nanos as f64 / 1e9)),
        (Value::Port(port), "Port" | "Proto", []) => {
            let (number, protocol) = port.split_once('/')?;
            Value::text(if name == "Port" { number } else { protocol })
        }
        _ => return None,
    })
}

/// Go's `Time.Format` for the numeric layouts. `time` is RFC 3339 in UTC.
fn format_time(time: &str, mut layout: &str) -> Option<String> {
    let tokens = [
        ("2006", time.get(0..4)?),
        ("01", time.get(5..7)?),
        ("02", time.get(8..10)?),
        ("15", time.get(11..13)?),
        ("04", time.get(14..16)?),
        ("05", time.get(17..19)?),
        ("06", time.get(2..4)?),
        ("Z07:00", "Z"),
        ("-07:00", "+00:00"),
        ("-0700", "+0000"),
        ("MST", "UTC"),
    ];
    let mut text = String::new();
    while let Some(first) = layout.chars().next() {
        let (token, value) = match tokens.iter().find(|(token, _)| layout.starts_with(token)) {
            Some(found) => *found,
            None if first.is_ascii_digit()
                || layout.starts_with("Jan")
                || layout.starts_with("Mon") =>
            {
                return None;
            }
            None => (&layout[..first.len_utf8()], &layout[..first.len_utf8()]),
        };
        text.push_str(value);
        layout = &layout[token.len()..];
    }
    Some(text)
}
