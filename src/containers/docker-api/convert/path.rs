//! Decodes JSON request bodies, with errors that give the path of the invalid member.
//!
//! serde_json bounds the nesting depth. The caller must bound the size.

use orc_base::{Error, Result};
use serde::de::DeserializeOwned;
use serde_json::error::Category;
use serde_path_to_error::{Path, Segment, Track};

use crate::convert::unsupported::printable;

pub(crate) fn decode<T: DeserializeOwned>(text: &[u8]) -> Result<T> {
    if text.trim_ascii_start().starts_with(b"[") {
        return Err(Error::invalid(
            "invalid request body: expected a JSON object, got an array",
        ));
    }
    let (mut json, mut track) = (serde_json::Deserializer::from_slice(text), Track::new());
    let value = T::deserialize(serde_path_to_error::Deserializer::new(
        &mut json, &mut track,
    ));
    value
        .and_then(|value| json.end().map(|()| value))
        .map_err(|error| {
            let full = error.to_string();
            let reason = full
                .rsplit_once(" at line ")
                .map_or(full.as_str(), |(reason, _)| reason);
            let position = format!("line {} column {}", error.line(), error.column());
            Error::invalid(match error.classify() {
                Category::Data => match format_path(&track.path()) {
                    member if member.is_empty() => format!("invalid request body: {reason}"),
                    member => format!("invalid `{member}`: {reason}"),
                },
                Category::Eof => format!("truncated request body: {reason} at {position}"),
                _ => format!("invalid JSON in request body: {reason} at {position}"),
            })
        })
}

/// Formats a path such as `HostConfig.Binds[2]`, with each key truncated and escaped.
fn format_path(path: &Path) -> String {
    let mut text = String::new();
    for segment in path {
        match segment {
            Segment::Seq { index } => text.push_str(&format!("[{index}]")),
            Segment::Map { key } | Segment::Enum { variant: key } => {
                text.extend((!text.is_empty()).then_some('.'));
                text.push_str(&printable(key));
            }
            Segment::Unknown => {}
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::container::Config;

    fn decode_error(text: &str) -> String {
        decode::<Config>(text.as_bytes()).unwrap_err().to_string()
    }

    #[test]
    fn errors_name_the_invalid_member() {
        for (text, member) in [
            (r#"{"Tty":"yes"}"#, "`Tty`"),
            (
                r#"{"Tty":true,"HostConfig":{"Memory":"64m"}}"#,
                "`HostConfig.Memory`",
            ),
            (
                "{\n \"Image\": \"a\\\"b\",\n \"HostConfig\": {\"Binds\": [\"a\", {}]}}",
                "`HostConfig.Binds[1]`",
            ),
            (
                r#"{"HostConfig":{"PortBindings":{"80/tcp":[{"HostPort":80}]}}}"#,
                "`HostConfig.PortBindings.80/tcp[0].HostPort`",
            ),
            (r#"{"Env":{"A":"b"}}"#, "`Env`"),
            (r#"{"Labels":["a"]}"#, "`Labels`"),
        ] {
            assert!(
                decode_error(text).contains(member),
                "{text}: {}",
                decode_error(text)
            );
        }
        assert!(
            decode_error("[]").contains("JSON object"),
            "{}",
            decode_error("[]")
        );
        assert!(decode_error("{} {}").contains("trailing characters"));
        assert!(decode_error("nonsense").contains("invalid JSON"));
        assert!(decode_error(r#"{"Tty""#).contains("truncated request body"));
        assert!(decode_error("").contains("truncated request body"));
    }

    #[test]
    fn depth_is_bounded() {
        let deep = format!(r#"{{"X":{}"#, "[".repeat(1_000_000));
        assert!(
            decode_error(&deep).contains("recursion"),
            "{}",
            decode_error(&deep)
        );
    }
}
