//! Splits a `command` or `entrypoint` string into arguments, as Compose does.
//!
//! The rules are not those of a shell: an unquoted operator ends the command, `\n` and `\t` are
//! control characters, and a backslash is removed inside double quotes too.

use orc_base::{Error, Result};

/// Returns the arguments, and the text from the first unquoted operator on, which Compose discards.
pub(crate) fn split(line: &str) -> Result<(Vec<String>, &str)> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    // The character that ends the current command substitution, which is kept as text.
    let mut substitution = None;
    let mut discarded = "";
    let mut characters = line.char_indices();
    while let Some((at, character)) = characters.next() {
        let is_bare = quote.is_none() && substitution.is_none();
        let mut literal = character;
        match character {
            '\\' if quote != Some('\'') => {
                literal = match characters.next() {
                    Some((_, 'n')) => '\n',
                    Some((_, 't')) => '\t',
                    Some((_, other)) => other,
                    None => return Err(unterminated('\\', line)),
                };
            }
            '"' | '\'' if quote == Some(character) => {
                quote = None;
                continue;
            }
            '"' | '\'' if quote.is_none() && substitution != Some(')') => {
                quote = Some(character);
                word.get_or_insert_default();
                continue;
            }
            ' ' | '\t' | '\r' | '\n' if is_bare => {
                words.extend(word.take());
                continue;
            }
            ';' | '&' | '|' | '<' | '>' if is_bare => {
                // The descriptor of a redirection such as `2>` is not an argument.
                word.take_if(|word| {
                    character == '>' && word.starts_with(|c: char| c.is_ascii_digit())
                });
                discarded = &line[at..];
                break;
            }
            '`' if is_bare => substitution = Some('`'),
            '(' if is_bare && line[..at].ends_with('$') => substitution = Some(')'),
            _ if quote.is_none() && substitution == Some(character) => substitution = None,
            _ => {}
        }
        word.get_or_insert_default().push(literal);
    }
    if let Some(open) = quote {
        return Err(unterminated(open, line));
    }
    words.extend(word);
    Ok((words, discarded))
}

fn unterminated(character: char, line: &str) -> Error {
    let excerpt: String = line.chars().take(60).collect();
    Error::invalid(format!("unterminated {character} in `{excerpt}`"))
}
