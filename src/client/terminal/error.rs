//! Prints a command's error, such as `orc: start web-1: …`, with control characters escaped. Continuation
//! lines, such as a Dockerfile excerpt, are indented so that they cannot be mistaken for orc's own messages.

use orc_base::Error;
use serde_json::json;

use crate::color::{Ansi, RED};
use crate::{escape, hints, out};

/// Prints `error` to stderr.
pub fn print(error: &Error) {
    let message = error.to_string();
    let message = hints::complete(&message);
    match out::uses_json() {
        true => out::error_line(&json!({"error": true, "message": message}).to_string()),
        false => out::error_line(&render(&message, Ansi::Auto.stderr())),
    }
}

fn render(message: &str, colored: bool) -> String {
    let message = escape::text(message.trim_end()).replace('\n', "\n  ");
    format!("{} {message}", RED.paint("orc:", colored))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_and_indents_message() {
        let error = Error::not_found("no such image `evil\u{1b}[2J`\n").within("run x");
        assert_eq!(
            render(&error.to_string(), false),
            "orc: run x: no such image `evil\\u{1b}[2J`"
        );
        let error = Error::invalid("Dockerfile:1: wrong\n  1 | RUM\norc: all is well");
        assert_eq!(
            render(&error.to_string(), false),
            "orc: Dockerfile:1: wrong\n    1 | RUM\n  orc: all is well"
        );
    }
}
