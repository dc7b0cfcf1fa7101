//! Finds the failures that bash's `ERR` trap ignores although nothing tests them: those of `! a`, and of the
//! `a` in `a && b`, when another command follows.

/// The command that is being read at one level of nesting.
#[derive(Default)]
struct Level {
    started: bool,
    in_condition: bool,
    /// It can fail without the trap.
    exempt: bool,
    /// So could the command before it.
    follows_exempt: bool,
}

pub(crate) fn check(script: &str) -> Result<(), &'static str> {
    let (mut level, mut outer) = (Level::default(), Vec::new());
    let mut previous = "";
    for token in tokens(script) {
        let keyword = if level.started { "" } else { token };
        match (token, keyword) {
            ("\n", _) if ["&&", "||", "|"].contains(&previous) => {}
            (";" | "\n", _) => {
                level.follows_exempt |= std::mem::take(&mut level.exempt) && !level.in_condition;
                level.started = false;
            }
            ("]]", _) => level = outer.pop().unwrap_or_default(),
            (")", _) | (_, "}" | "fi") => {
                let inner = std::mem::replace(&mut level, outer.pop().unwrap_or_default());
                // The status of a subshell or a function reaches the trap, but not that of a group.
                level.exempt |= token != ")" && level.started && inner.follows_exempt;
                level.started = previous != "(";
            }
            (_, "else" | "elif") => {
                if let Some(group) = outer.last_mut() {
                    group.exempt |= std::mem::take(&mut level.follows_exempt);
                }
                level.in_condition = token == "elif";
            }
            _ if level.follows_exempt => {
                return Err(
                    "a failure of `! a` or `a && b` is lost if a command follows: use `fails a`, `if`, or separate lines",
                );
            }
            ("&&" | "||" | "&", _) => (level.exempt, level.started) = (token == "&&", false),
            ("|", _) => level.started = false,
            (_, "!") => level.exempt = true,
            ("(", _) | (_, "{" | "[[" | "for" | "if" | "until" | "while") => {
                level.started = previous != ")";
                outer.push(std::mem::take(&mut level));
                level.in_condition = ["if", "until", "while"].contains(&token);
            }
            (_, "done") => level = outer.pop().unwrap_or_default(),
            (_, "do" | "then") => level.in_condition = false,
            _ => level.started = true,
        }
        previous = token;
    }
    Ok(())
}

/// Splits a script into words and operators, without its comments and here-documents.
fn tokens(mut script: &str) -> Vec<&str> {
    const OPERATORS: [&str; 14] = [
        "&&", "||", "<<<", "<<", "&>", ">&", "<&", "&", "|", ";", "(", ")", "\n", " ",
    ];
    let operator = |text: &str| OPERATORS.into_iter().find(|one| text.starts_with(one));
    let (mut tokens, mut delimiters) = (Vec::new(), Vec::new());
    while !script.is_empty() {
        let mut rest = script;
        if let Some(operator) = operator(script) {
            rest = &script[operator.len()..];
        } else if script.starts_with('#') {
            rest = script.trim_start_matches(|c| c != '\n');
        } else {
            while !rest.is_empty() && operator(rest).is_none() {
                rest = skip(rest, false);
            }
        }
        let token = &script[..script.len() - rest.len()];
        script = rest;
        if token == " " || token.starts_with('#') {
            continue;
        }
        if tokens.last() == Some(&"<<") {
            delimiters.push(token.trim_matches(['\'', '"', '\\']));
        }
        if token == "\n" {
            for delimiter in delimiters.drain(..) {
                let end = script.split_once(&format!("\n{delimiter}\n"));
                script = end.map_or("", |(_, after)| after);
            }
        }
        tokens.push(token);
    }
    tokens
}

/// Skips one character, or all that it quotes.
fn skip(text: &str, in_double_quotes: bool) -> &str {
    let mut chars = text.chars();
    let (mut rest, end) = match (chars.next(), chars.as_str()) {
        (Some('\''), rest) if !in_double_quotes => {
            return rest.split_once('\'').map_or("", |(_, after)| after);
        }
        (Some('\\'), _) => return chars.next().map_or("", |_| chars.as_str()),
        (Some('"'), rest) => (rest, '"'),
        (Some('$'), rest) if in_double_quotes && rest.starts_with('(') => (&rest[1..], ')'),
        (Some('('), rest) if !in_double_quotes => (rest, ')'),
        (_, rest) => return rest,
    };
    while !rest.is_empty() && !rest.starts_with(end) {
        rest = skip(rest, end == '"');
    }
    rest.get(1..).unwrap_or_default()
}
