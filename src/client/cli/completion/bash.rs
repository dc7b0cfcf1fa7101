//! The adapter between bash and clap's engine.
//!
//! bash also splits words at `:` and `=`, and inserts candidates without quoting them. clap's own adapter handles
//! neither, so this one gets the line up to the cursor, and the part of its last word that bash will replace.

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::Path;

use crate::completion::SHELL_VARIABLE;

pub(super) fn script(program: &str) -> String {
    format!(
        r#"_{program}() {{
    local candidate
    COMPREPLY=()
    while IFS= read -r candidate; do
        COMPREPLY+=("$candidate")
    done < <({SHELL_VARIABLE}=bash command {program} -- "${{COMP_LINE:0:COMP_POINT}}" "$2" 2>/dev/null)
    if [[ ${{COMPREPLY-}} == *[=/:] ]]; then
        compopt -o nospace 2>/dev/null
    fi
}}
complete -o bashdefault -F _{program} {program}
"#
    )
}

/// The unquoted words of an unfinished line, of which the last may be empty, and the quote that is still open.
pub(super) fn split(line: &str) -> (Vec<String>, &'static str) {
    // The extra letter makes a word after a final space.
    let closed = |quote: &'static str| Some((shlex::split(&format!("{line}x{quote}"))?, quote));
    let (mut words, quote) = ["", "\"", "'"]
        .into_iter()
        .find_map(closed)
        .unwrap_or_default();
    words.last_mut().map(String::pop);
    (words, quote)
}

pub(super) fn write_complete(
    command: &mut clap::Command,
    args: Vec<OsString>,
    directory: Option<&Path>,
    (line, replaced): (&str, &str),
    output: &mut dyn Write,
) -> io::Result<()> {
    let (mut words, quote) = split(line.strip_suffix(replaced).unwrap_or(line));
    let kept = words.pop().unwrap_or_default();
    let index = args.len() - 1;
    for candidate in clap_complete::engine::complete(command, args, index, directory)? {
        let value = candidate.get_value().to_str();
        if let Some(rest) = value.and_then(|value| value.strip_prefix(&kept))
            && !rest.contains(char::is_control)
        {
            writeln!(output, "{}", escape(rest, quote))?;
        }
    }
    Ok(())
}

fn escape(text: &str, open_quote: &str) -> String {
    let escaped = text.chars().map(|letter| match (open_quote, letter) {
        ("'", '\'') => r"'\''".to_owned(),
        ("\"", '$' | '`' | '"' | '\\') => format!("\\{letter}"),
        ("", _) if !letter.is_alphanumeric() && !"/_-.,+=:@~%".contains(letter) => {
            format!("\\{letter}")
        }
        _ => letter.to_string(),
    });
    escaped.collect()
}
