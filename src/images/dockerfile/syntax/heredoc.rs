//! Finds the heredoc redirections in a line: `<<EOF`, `<<-EOF`, `3<<"EOF"`.
//!
//! Only a separate word counts. `1<<2` in quotes or in `$((…))` is not a heredoc, and neither is `<<<x`.

use orc_base::Result;

use crate::syntax::ast::Heredoc;
use crate::syntax::environment::Environment;
use crate::syntax::lexer::{Lexer, Quotes};

/// Returns the heredocs that `line` opens, with empty bodies. A line that cannot be split into words has
/// none.
pub(crate) fn find_all(line: &str) -> Result<Vec<Heredoc>> {
    let lexer = Lexer {
        quotes: Quotes::Keep,
        keep_escapes: true,
        keep_unset: true,
        ..Lexer::new('\\')
    };
    let Ok(expanded) = lexer.expand(line, &Environment::default()) else {
        return Ok(Vec::new());
    };
    let heredocs = expanded.words.iter().map(|word| parse(word));
    Ok(heredocs
        .collect::<Result<Vec<_>>>()?
        .into_iter()
        .flatten()
        .collect())
}

/// Parses one word as a heredoc redirection.
pub(crate) fn parse(word: &str) -> Result<Option<Heredoc>> {
    let rest = word.trim_start_matches(|c: char| c.is_ascii_digit());
    let Some(rest) = rest.strip_prefix("<<") else {
        return Ok(None);
    };
    let (chomp, rest) = match rest.strip_prefix('-') {
        Some(rest) => (true, rest.trim_start()),
        None => (false, rest.trim_start()),
    };
    if rest.is_empty() || rest.contains('<') {
        return Ok(None);
    }
    let plain = Lexer {
        keep_unset: true,
        ..Lexer::new('\\')
    };
    let quoted = Lexer {
        quotes: Quotes::Keep,
        ..plain
    };
    let environment = Environment::default();
    let [name] = &plain.expand(rest, &environment)?.words[..] else {
        return Ok(None);
    };
    let raw = quoted.expand(rest, &environment)?.text;
    let quotes = |text: &str| text.matches(['\'', '"']).count();
    Ok(Some(Heredoc {
        name: name.clone(),
        expand: quotes(name) == quotes(&raw),
        chomp,
        text: String::new(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_heredoc_redirections() {
        let names = |line: &str| -> Vec<String> {
            let found = find_all(line).unwrap();
            let show = |doc: &Heredoc| {
                let dash = if doc.chomp { "-" } else { "" };
                let quoted = if doc.expand { "" } else { "'" };
                format!("{dash}{quoted}{}", doc.name)
            };
            found.iter().map(show).collect()
        };
        for (line, expected) in [
            ("RUN <<EOF", vec!["EOF"]),
            ("RUN cat <<A 3<<-B >x", vec!["A", "-B"]),
            ("COPY <<'A' <<\"B c\" <<D\\E /x", vec!["'A", "'B c", "DE"]),
            ("RUN cat << EOF", vec!["EOF"]),
            ("RUN cat <<<EOF", vec![]),
            ("RUN echo \"<<EOF\" '<<X' $((1<<2))", vec![]),
            ("RUN a<<EOF", vec![]),
            ("RUN cat <<", vec![]),
            ("RUN echo 'x <<EOF", vec![]),
        ] {
            assert_eq!(names(line), expected, "{line}");
        }
    }
}
