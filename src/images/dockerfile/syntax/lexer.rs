//! Shell-style word expansion as in BuildKit: quotes, escapes and variables.
//!
//! The supported forms are `$x ${x} ${x:-y} ${x-y} ${x:+y} ${x+y} ${x:?m} ${x?m} ${x#p} ${x##p} ${x%p}
//! ${x%%p} ${x/p/r} ${x//p/r}`. Unset variables expand to nothing and are reported, so that the caller can
//! warn. The result size and the nesting depth are bounded, because each expansion can double a value.

use std::collections::BTreeSet;

use orc_base::{Error, Result};

use crate::syntax::environment::Environment;
use crate::syntax::pattern::{Length, Pattern};

/// The size limit of one expanded string, in bytes.
pub const MAX_EXPANDED: usize = 1 << 20;
/// How many characters of `word` in `${name:?word}` go into the error message.
const MAX_MESSAGE: usize = 1_000;
const MAX_DEPTH: usize = 32;

/// The options for expanding a string.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lexer {
    /// The escape character.
    pub escape: char,
    pub quotes: Quotes,
    /// Whether escape characters are kept in the result.
    pub keep_escapes: bool,
    /// Whether references to unset variables are kept as written.
    pub keep_unset: bool,
}

/// How quotes are handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quotes {
    /// Quotes group text and are removed.
    Remove,
    /// Quotes group text and are kept.
    Keep,
    /// Quotes are ordinary characters.
    Ignore,
}

/// The result of an expansion.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Expanded {
    pub text: String,
    /// `text`, split at unquoted whitespace.
    pub words: Vec<String>,
    /// The referenced variables that were set.
    pub used: BTreeSet<String>,
    /// The referenced variables that were unset.
    pub unset: BTreeSet<String>,
}

impl Lexer {
    /// The default options: quotes and escapes are removed, and unset variables expand to nothing.
    pub fn new(escape: char) -> Self {
        Self {
            escape,
            quotes: Quotes::Remove,
            keep_escapes: false,
            keep_unset: false,
        }
    }

    /// Expands `text`.
    ///
    /// Fails with `Invalid` for an unterminated quote or brace, an unknown operator, or `${x:?}` with `x`
    /// unset. Fails with `Exhausted` if the result exceeds [`MAX_EXPANDED`].
    pub fn expand(self, text: &str, environment: &Environment) -> Result<Expanded> {
        let mut reader = Reader {
            options: self,
            rest: text,
            environment,
            limit: MAX_EXPANDED.max(text.len()),
            depth: 0,
            used: BTreeSet::new(),
            unset: BTreeSet::new(),
        };
        let output = reader.read_until(None, self.keep_escapes)?;
        Ok(Expanded {
            text: output.text,
            words: output.words,
            used: reader.used,
            unset: reader.unset,
        })
    }
}

/// The expanded text and its words so far.
#[derive(Default)]
struct Output {
    text: String,
    words: Vec<String>,
    word: String,
}

impl Output {
    /// Appends a character. Whitespace ends the current word.
    fn push(&mut self, c: char) {
        self.text.push(c);
        match c.is_whitespace() {
            true => self.end_word(),
            false => self.word.push(c),
        }
    }

    /// Appends text without splitting it into words.
    fn push_quoted(&mut self, text: &str) {
        self.text.push_str(text);
        self.word.push_str(text);
    }

    fn end_word(&mut self) {
        if !self.word.is_empty() {
            self.words.push(std::mem::take(&mut self.word));
        }
    }
}

struct Reader<'a> {
    options: Lexer,
    rest: &'a str,
    environment: &'a Environment,
    limit: usize,
    depth: usize,
    used: BTreeSet<String>,
    unset: BTreeSet<String>,
}

impl Reader<'_> {
    fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    fn next(&mut self) -> Option<char> {
        let c = self.peek()?;
        self.rest = &self.rest[c.len_utf8()..];
        Some(c)
    }

    fn eat(&mut self, expected: char) -> bool {
        let is_match = self.peek() == Some(expected);
        if is_match {
            self.next();
        }
        is_match
    }

    /// Reads up to and consumes `stop`, or reads to the end if it is `None`.
    fn read_until(&mut self, stop: Option<char>, keep_escapes: bool) -> Result<Output> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(Error::exhausted(format!(
                "variables are nested more than {MAX_DEPTH} levels deep"
            )));
        }
        let before = std::mem::replace(&mut self.options.keep_escapes, keep_escapes);
        let output = self.collect(stop);
        self.options.keep_escapes = before;
        self.depth -= 1;
        output
    }

    fn collect(&mut self, stop: Option<char>) -> Result<Output> {
        let mut output = Output::default();
        let quotes = self.options.quotes != Quotes::Ignore;
        while let Some(c) = self.peek() {
            if Some(c) == stop {
                self.next();
                output.end_word();
                return Ok(output);
            }
            match c {
                '$' => self.dollar()?.chars().for_each(|c| output.push(c)),
                '\'' if quotes => output.push_quoted(&self.single_quoted()?),
                '"' if quotes => output.push_quoted(&self.double_quoted()?),
                '<' => output.push_quoted(&self.less_than()),
                c if c == self.options.escape => {
                    self.next();
                    if self.options.keep_escapes {
                        output.push_quoted(c.encode_utf8(&mut [0; 4]));
                    }
                    if let Some(escaped) = self.next() {
                        output.push_quoted(escaped.encode_utf8(&mut [0; 4]));
                    }
                }
                c => {
                    self.next();
                    output.push(c);
                }
            }
            self.check_size(output.text.len())?;
        }
        if let Some(stop) = stop {
            return Err(Error::invalid(format!("missing `{stop}`")));
        }
        output.end_word();
        Ok(output)
    }

    fn check_size(&self, bytes: usize) -> Result<()> {
        match bytes > self.limit {
            true => Err(Error::exhausted(format!(
                "variable expansion exceeds {MAX_EXPANDED} bytes"
            ))),
            false => Ok(()),
        }
    }

    /// Reads a single-quoted string, in which no character is special.
    fn single_quoted(&mut self) -> Result<String> {
        self.next();
        let end = self
            .rest
            .find('\'')
            .ok_or_else(|| Error::invalid("unterminated single quote"))?;
        let inner = &self.rest[..end];
        self.rest = &self.rest[end + 1..];
        Ok(match self.options.quotes {
            Quotes::Keep => format!("'{inner}'"),
            _ => inner.into(),
        })
    }

    /// Reads a double-quoted string, in which variables and some escapes are processed.
    fn double_quoted(&mut self) -> Result<String> {
        let mut result = String::new();
        self.next();
        let keep = self.options.quotes == Quotes::Keep;
        result.extend(keep.then_some('"'));
        loop {
            match self.peek() {
                None => return Err(Error::invalid("unterminated double quote")),
                Some('"') => {
                    self.next();
                    result.extend(keep.then_some('"'));
                    return Ok(result);
                }
                Some('$') => result.push_str(&self.dollar()?),
                Some(c) if c == self.options.escape => self.escape_in_quotes(&mut result),
                Some(c) => {
                    self.next();
                    result.push(c);
                }
            }
            self.check_size(result.len())?;
        }
    }

    /// In double quotes only `"`, `$` and the escape itself can be escaped (sh(1), "Double-Quotes").
    fn escape_in_quotes(&mut self, result: &mut String) {
        let escape = self.options.escape;
        self.next();
        result.extend(self.options.keep_escapes.then_some(escape));
        match self.peek() {
            None => {}
            Some(c) if c == '"' || c == '$' || c == escape => {
                self.next();
                result.push(c);
            }
            Some(_) => result.push(escape),
        }
    }

    /// Keeps a heredoc's `<< NAME` together as one word.
    fn less_than(&mut self) -> String {
        self.next();
        if !self.eat('<') {
            return "<".into();
        }
        let blank = |c: char| matches!(c, ' ' | '\t' | '\r');
        let spaces = self.rest.len() - self.rest.trim_start_matches(blank).len();
        let result = format!("<<{}", &self.rest[..spaces]);
        self.rest = &self.rest[spaces..];
        result
    }

    fn dollar(&mut self) -> Result<String> {
        self.next();
        if self.eat('{') {
            return self.braces();
        }
        let name = self.name();
        if name.is_empty() {
            return Ok("$".into());
        }
        Ok(match self.value(&name) {
            Some(value) => value,
            None if self.options.keep_unset => format!("${name}"),
            None => String::new(),
        })
    }

    /// Expands the contents of `${…}`.
    fn braces(&mut self) -> Result<String> {
        if matches!(self.peek(), None | Some('{' | '}' | ':')) {
            return Err(Error::invalid(match self.peek() {
                None => "missing `}` after `${`",
                _ => "missing variable name after `${`",
            }));
        }
        let name = self.name();
        let missing = |name: &str| Error::invalid(format!("missing `}}` after `${{{name}`"));
        match self.next() {
            None => Err(missing(&name)),
            Some('}') => Ok(match self.value(&name) {
                Some(value) => value,
                None if self.options.keep_unset => format!("${{{name}}}"),
                None => String::new(),
            }),
            Some(':') => {
                let operator = self.next().ok_or_else(|| missing(&name))?;
                match operator {
                    '-' | '+' | '?' => self.expand_conditional(&name, operator, true),
                    other => Err(unknown_operator(&name, &format!(":{other}"))),
                }
            }
            Some(operator @ ('-' | '+' | '?')) => self.expand_conditional(&name, operator, false),
            Some(operator @ ('#' | '%')) => self.expand_trim(&name, operator),
            Some('/') => self.expand_replace(&name),
            Some(other) => Err(unknown_operator(&name, &other.to_string())),
        }
    }

    /// Expands the `-`, `+` and `?` operators. With a preceding colon, an empty value counts as unset.
    fn expand_conditional(&mut self, name: &str, operator: char, colon: bool) -> Result<String> {
        let word = self.read_operand(name, '}', false)?;
        let value = self.value(name);
        if value.is_none() && self.options.keep_unset {
            let colon = if colon { ":" } else { "" };
            return Ok(format!("${{{name}{colon}{operator}{word}}}"));
        }
        let was_set = value.is_some();
        let value = value.filter(|value| !colon || !value.is_empty());
        match (operator, value) {
            ('+', Some(_)) => Ok(word),
            ('+', None) => Ok(String::new()),
            (_, Some(value)) => Ok(value),
            ('-', None) => Ok(word),
            (_, None) if !word.is_empty() => {
                let message: String = word.chars().take(MAX_MESSAGE).collect();
                Err(Error::invalid(format!("{name}: {message}")))
            }
            (_, None) if was_set => Err(Error::invalid(format!("{name} must not be empty"))),
            (_, None) => Err(Error::invalid(format!("{name} must be set"))),
        }
    }

    /// Expands `#` and `%`, which remove the shortest match, or the longest if doubled.
    fn expand_trim(&mut self, name: &str, operator: char) -> Result<String> {
        let word = self.read_operand(name, '}', true)?;
        let Some(value) = self.value(name) else {
            return Ok(match self.options.keep_unset {
                true => format!("${{{name}{operator}{word}}}"),
                false => String::new(),
            });
        };
        let (text, length) = match word.strip_prefix(operator) {
            Some(text) => (text, Length::Longest),
            None => (word.as_str(), Length::Shortest),
        };
        let pattern = Pattern::parse(text)?;
        match operator {
            '#' => pattern.trim_start(&value, length),
            _ => pattern.trim_end(&value, length),
        }
    }

    /// Expands `/pattern/text` and `//pattern/text`.
    fn expand_replace(&mut self, name: &str) -> Result<String> {
        let all = self.eat('/');
        let pattern = self.read_operand(name, '/', true)?;
        let text = self.read_operand(name, '}', true)?;
        let Some(value) = self.value(name) else {
            let slashes = if all { "//" } else { "/" };
            return Ok(match self.options.keep_unset {
                true => format!("${{{name}{slashes}{pattern}/{text}}}"),
                false => String::new(),
            });
        };
        let result = Pattern::parse(&pattern)?.replace(&value, &text, all)?;
        self.check_size(result.len())?;
        Ok(result)
    }

    fn read_operand(&mut self, name: &str, stop: char, keep_escapes: bool) -> Result<String> {
        let part = self.read_until(Some(stop), keep_escapes);
        let part = part.map_err(|error| match self.rest.is_empty() {
            true => error.within(format!("in `${{{name}…`")),
            false => error,
        })?;
        Ok(part.text)
    }

    /// Reads a variable name, a positional parameter or one of the shell's special parameters.
    fn name(&mut self) -> String {
        let first = self.peek().unwrap_or(' ');
        let length = if first.is_ascii_digit() {
            self.rest
                .find(|c: char| !c.is_ascii_digit())
                .unwrap_or(self.rest.len())
        } else if matches!(first, '@' | '*' | '#' | '?' | '-' | '$' | '!') {
            1
        } else {
            self.rest
                .find(|c: char| !c.is_alphanumeric() && c != '_')
                .unwrap_or(self.rest.len())
        };
        let (name, rest) = self.rest.split_at(length);
        self.rest = rest;
        name.into()
    }

    fn value(&mut self, name: &str) -> Option<String> {
        let value = self.environment.get(name).map(str::to_owned);
        let names = match value {
            Some(_) => &mut self.used,
            None => &mut self.unset,
        };
        names.insert(name.into());
        value
    }
}

fn unknown_operator(name: &str, operator: &str) -> Error {
    Error::invalid(format!(
        "unsupported modifier `{operator}` in `${{{name}{operator}…}}`; valid modifiers: :- - :+ + :? ? # ## % %% / and //"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment() -> Environment {
        let mut environment = Environment::default();
        for (name, value) in [
            ("x", "abc"),
            ("empty", ""),
            ("path", "/usr/local/bin:/usr/bin"),
            ("star", "a*b"),
            ("two", "one two"),
            ("ä1", "umlaut"),
        ] {
            environment.set(name, value);
        }
        environment
    }

    fn expand(text: &str) -> Result<String> {
        Ok(Lexer::new('\\').expand(text, &environment())?.text)
    }

    #[test]
    fn operators() {
        for (text, expected) in [
            ("$x ${x} $y ${y}|", "abc abc  |"),
            ("${x:-d} ${y:-d} ${empty:-d}", "abc d d"),
            ("${x-d} ${y-d} ${empty-d}|", "abc d |"),
            ("${x:+d} ${y:+d} ${empty:+d}|", "d  |"),
            ("${x+d} ${y+d} ${empty+d}", "d  d"),
            ("${x:?m} ${x?m} ${empty?m}|", "abc abc |"),
            ("${y:-${x:-n}} ${y:-${z:-n}}", "abc n"),
            ("${y:-a b} ${y:-\"q }\"} ${y:-'$x'}", "a b q } $x"),
            ("${x#a} ${x#?} ${x#b} ${x##*}|", "bc bc abc |"),
            ("${path#*/} ${path##*/}", "usr/local/bin:/usr/bin bin"),
            ("${path%/*} ${path%%/*}|", "/usr/local/bin:/usr |"),
            ("${path%%:*}", "/usr/local/bin"),
            ("${star#a\\*} ${star%\\*b}", "b a"),
            ("${x/b/X} ${x/z/X} ${x/?/X}", "aXc abc Xbc"),
            (
                "${path/bin/X} ${path//bin/X}",
                "/usr/local/X:/usr/bin /usr/local/X:/usr/X",
            ),
            ("${path//\\//_}", "_usr_local_bin:_usr_bin"),
            ("${path/u*r/X}", "/X/bin"),
            ("${x//*/y} ${x/*/y} ${x//?/y}", "y y yyy"),
            ("${y/a/b} ${y#a} ${y%a}|", "  |"),
            ("${x/b/${two}}", "aone twoc"),
            ("$xy${x}y$x-$", "abcyabc-$"),
            ("$1 $12a $@ $$ $ |", " a   $ |"),
            ("$ä1", "umlaut"),
        ] {
            assert_eq!(expand(text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn quotes_and_escapes() {
        for (text, expected) in [
            (r#"'$x' "$x" \$x "\$x""#, "$x abc $x $x"),
            (r#""a\"b" "a\nb" "a\\b" 'a\b'"#, r#"a"b a\nb a\b a\b"#),
            (r"a\ b a\\b a\", r"a b a\b a"),
            (r#""it's" 'say "hi"'"#, r#"it's say "hi""#),
            ("a\\", "a"),
            ("", ""),
            ("<<EOF < <<<x", "<<EOF < <<<x"),
        ] {
            assert_eq!(expand(text).unwrap(), expected, "{text}");
        }
        let backtick = Lexer::new('`');
        let text = backtick.expand(r"c:\x\$x `$x ${y:-`}}", &environment());
        assert_eq!(text.unwrap().text, r"c:\x\abc $x }");
    }

    #[test]
    fn unquoted_words_are_split_after_expansion() {
        for (text, expected) in [
            ("a  b\tc", vec!["a", "b", "c"]),
            (
                "$two \"$two\" '$two'",
                vec!["one", "two", "one two", "$two"],
            ),
            ("a\\ b \"\" c", vec!["a b", "c"]),
            ("x<< EOF y", vec!["x<< EOF", "y"]),
            ("pre${y:-mid dle}post", vec!["premid", "dlepost"]),
        ] {
            let words = Lexer::new('\\').expand(text, &environment()).unwrap().words;
            assert_eq!(words, expected, "{text}");
        }
    }

    #[test]
    fn keep_options_preserve_text() {
        let keep = Lexer {
            quotes: Quotes::Keep,
            keep_unset: true,
            ..Lexer::new('\\')
        };
        let expand = |text: &str| keep.expand(text, &environment()).unwrap().text;
        assert_eq!(
            expand(r#"'$x' "$x" $y ${y} ${y:-$x} ${y#a} ${y//a/b}"#),
            r#"'$x' "abc" $y ${y} ${y:-abc} ${y#a} ${y//a/b}"#
        );
        let raw = Lexer {
            quotes: Quotes::Ignore,
            ..Lexer::new('\\')
        };
        let text = raw.expand("'$x' \"$x\" it's \\$x", &environment()).unwrap();
        assert_eq!(text.text, "'abc' \"abc\" it's $x");
    }

    #[test]
    fn reports_used_and_unset_variables() {
        let expanded = Lexer::new('\\')
            .expand("$x ${y:-$z} ${empty}", &environment())
            .unwrap();
        assert_eq!(
            expanded.used.into_iter().collect::<Vec<_>>(),
            ["empty", "x"]
        );
        assert_eq!(expanded.unset.into_iter().collect::<Vec<_>>(), ["y", "z"]);
    }

    #[test]
    fn error_messages() {
        for (text, expected) in [
            ("'a", "unterminated single quote"),
            ("\"a", "unterminated double quote"),
            ("${", "missing `}` after `${`"),
            ("${x", "missing `}` after `${x`"),
            ("${}", "missing variable name after `${`"),
            ("${x:-a", "in `${x…`: missing `}`"),
            ("${x/a}", "in `${x…`: missing `/`"),
            (
                "${x:=a}",
                "unsupported modifier `:=` in `${x:=…}`; valid modifiers: :- - :+ + :? ? # ## % %% / and //",
            ),
            (
                "${x:#a}",
                "unsupported modifier `:#` in `${x:#…}`; valid modifiers: :- - :+ + :? ? # ## % %% / and //",
            ),
            (
                "${x^}",
                "unsupported modifier `^` in `${x^…}`; valid modifiers: :- - :+ + :? ? # ## % %% / and //",
            ),
            ("${y:?}", "y must be set"),
            ("${empty:?}", "empty must not be empty"),
            ("${y?set y}", "y: set y"),
            (
                "${x#\\a}",
                "invalid escape `\\a` in pattern `\\a`: only `*`, `?` and `\\` can be escaped",
            ),
        ] {
            assert_eq!(expand(text).unwrap_err().to_string(), expected, "{text}");
        }
    }

    #[test]
    fn expansion_is_bounded() {
        let mut environment = Environment::default();
        environment.set("a", &"a".repeat(600_000));
        let error = Lexer::new('\\').expand("$a$a", &environment).unwrap_err();
        assert!(
            error
                .to_string()
                .contains("expansion exceeds 1048576 bytes"),
            "{error}"
        );
        let nested = format!("{}x{}", "${y:-".repeat(100), "}".repeat(100));
        let error = Lexer::new('\\').expand(&nested, &environment).unwrap_err();
        assert!(
            error
                .to_string()
                .contains("nested more than 32 levels deep"),
            "{error}"
        );
        let error = Lexer::new('\\').expand("${a//*b/}", &environment);
        assert!(error.unwrap_err().to_string().contains("1000000 steps"));
    }

    /// A pattern is expanded before it is parsed, so an error must not quote all of it.
    #[test]
    fn error_messages_are_bounded() {
        let mut environment = Environment::default();
        environment.set("LONG", &"l".repeat(100_000));
        for text in [
            "${LONG#${LONG}\\x}",
            "${LONG/${LONG}\\x/y}",
            "${GONE:?$LONG}",
        ] {
            let error = Lexer::new('`').expand(text, &environment);
            let error = error.expect_err(text).to_string();
            assert!(error.len() < 1_200, "{text}: {} bytes", error.len());
        }
    }
}
