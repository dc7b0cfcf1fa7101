//! Regular expressions in Go's syntax (<https://pkg.go.dev/regexp/syntax>), translated to that of the `regex` crate.
//!
//! The engines have the same semantics. Go's Perl classes are ASCII, it has no nested classes or set operators, and it
//! reads a misplaced `{`, `[` or `-` as a literal.

use regex::{Regex, RegexBuilder};

const MAX_REPEAT: u32 = 1000;
/// Enough for a Unicode class with the maximum repeat count.
const MAX_COMPILED_BYTES: usize = 64 << 20;
const POSIX_CLASSES: &str =
    "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";

pub(crate) fn compile(pattern: &str) -> Result<Regex, String> {
    let translated = Parser(pattern).translate().map_err(str::to_owned);
    let compiled = translated.and_then(|text| {
        let built = RegexBuilder::new(&text)
            .size_limit(MAX_COMPILED_BYTES)
            .build();
        // The earlier lines quote the translation.
        built.map_err(|error| error.to_string().rsplit("error: ").take(1).collect())
    });
    compiled.map_err(|reason| format!("error parsing regexp: {reason}: `{pattern}`"))
}

/// Also accepts Rust's syntax, which definitions that were stored by release 0.2.0 can have.
pub(crate) fn compile_stored(pattern: &str) -> Result<Regex, String> {
    compile(pattern).or_else(|error| Regex::new(pattern).map_err(|_| error))
}

type Parsed<T> = Result<T, &'static str>;

/// The unread part of a pattern.
struct Parser<'a>(&'a str);

fn literal(character: char) -> String {
    format!(r"\x{{{:x}}}", u32::from(character))
}

impl<'a> Parser<'a> {
    fn eat(&mut self, prefix: &str) -> bool {
        self.0
            .strip_prefix(prefix)
            .map(|rest| self.0 = rest)
            .is_some()
    }

    fn next(&mut self) -> Option<char> {
        let character = self.0.chars().next()?;
        self.0 = &self.0[character.len_utf8()..];
        Some(character)
    }

    fn until(&mut self, end: &str) -> Option<&'a str> {
        let (text, rest) = self.0.split_once(end)?;
        self.0 = rest;
        Some(text)
    }

    fn translate(mut self) -> Parsed<String> {
        let (mut output, mut follows_repeat) = (String::new(), false);
        while !self.0.is_empty() {
            let repeat = self.repeat()?;
            if std::mem::replace(&mut follows_repeat, repeat.is_some()) && follows_repeat {
                return Err("invalid nested repetition operator");
            }
            match repeat {
                Some(operator) => output += operator,
                None => output += &self.atom()?,
            }
        }
        Ok(output)
    }

    fn repeat(&mut self) -> Parsed<Option<&'a str>> {
        let start = self.0;
        if !["*", "+", "?"].iter().any(|operator| self.eat(operator)) {
            let Some((counts, rest)) = start
                .strip_prefix('{')
                .and_then(|rest| rest.split_once('}'))
            else {
                return Ok(None);
            };
            let (min, max) = counts.split_once(',').unwrap_or((counts, ""));
            let counts = [min, if max.is_empty() { min } else { max }];
            let is_number = |text: &&str| {
                *text == "0"
                    || text.starts_with(|c| c != '0')
                        && text.bytes().all(|byte| byte.is_ascii_digit())
            };
            if !counts.iter().all(is_number) {
                return Ok(None);
            }
            if !counts
                .iter()
                .all(|text| text.parse().is_ok_and(|count: u32| count <= MAX_REPEAT))
            {
                return Err("invalid repeat count");
            }
            self.0 = rest;
        }
        self.eat("?");
        Ok(Some(&start[..start.len() - self.0.len()]))
    }

    fn atom(&mut self) -> Parsed<String> {
        if self.eat(r"\Q") {
            let text = self
                .until(r"\E")
                .unwrap_or_else(|| std::mem::take(&mut self.0));
            return Ok(text.chars().map(literal).collect());
        }
        if self.eat("(?") {
            return self.group();
        }
        if self.eat("[") {
            return self.class();
        }
        if let Some(boundary) = [r"\b", r"\B"].into_iter().find(|text| self.eat(text)) {
            return Ok(format!("(?-u:{boundary})"));
        }
        if let Some(operator) = [r"\A", r"\z", "^", "$", ".", "|", "(", ")"]
            .into_iter()
            .find(|text| self.eat(text))
        {
            return Ok(operator.to_owned());
        }
        self.named_class()?
            .map_or_else(|| self.character().map(literal), Ok)
    }

    /// Reads what follows `(?`. Names are dropped, because Go allows duplicates and nothing here reads captures.
    fn group(&mut self) -> Parsed<String> {
        if self.eat("P<") || self.eat("<") {
            let is_name = |name: &&str| {
                !name.is_empty() && name.chars().all(|c| c == '_' || c.is_ascii_alphanumeric())
            };
            return self
                .until(">")
                .filter(is_name)
                .map(|_| "(".to_owned())
                .ok_or("invalid named capture");
        }
        let rest = self.0.trim_start_matches(['i', 'm', 's', 'U', '-']);
        let flags = &self.0[..self.0.len() - rest.len()];
        self.0 = rest;
        match self.next() {
            Some(')') if flags.is_empty() => Ok(String::new()),
            Some(end @ (':' | ')')) => Ok(format!("(?{flags}{end}")),
            _ => Err("invalid or unsupported Perl syntax"),
        }
    }

    /// Reads what follows `[`.
    fn class(&mut self) -> Parsed<String> {
        let negation = if self.eat("^") { "^" } else { "" };
        let mut items = String::new();
        while items.is_empty() || !self.eat("]") {
            if let Some((name, rest)) = self
                .0
                .strip_prefix("[:")
                .and_then(|rest| rest.split_once(":]"))
            {
                if !POSIX_CLASSES
                    .split(' ')
                    .any(|known| known == name.strip_prefix('^').unwrap_or(name))
                {
                    return Err("invalid character class range");
                }
                items += &format!("[:{name}:]");
                self.0 = rest;
            } else if let Some(class) = self.named_class()? {
                items += &class;
            } else {
                items += &literal(self.character()?);
                if !self.0.starts_with("-]") && self.eat("-") {
                    items += &format!("-{}", literal(self.character()?));
                }
            }
        }
        Ok(format!("[{negation}{items}]"))
    }

    /// Reads a Perl or Unicode class, if one follows.
    fn named_class(&mut self) -> Parsed<Option<String>> {
        let Some(letter) = self
            .0
            .strip_prefix('\\')
            .and_then(|rest| rest.chars().next())
            .filter(|letter| "dDsSwWpP".contains(*letter))
        else {
            return Ok(None);
        };
        self.0 = &self.0[2..];
        let mut is_negated = letter.is_uppercase();
        let items = match letter.to_ascii_lowercase() {
            'd' => "0-9".to_owned(),
            's' => r"\t\n\f\r ".to_owned(),
            'w' => "0-9A-Za-z_".to_owned(),
            _ => {
                let name = if self.eat("{") {
                    is_negated ^= self.eat("^");
                    self.until("}").map(str::to_owned)
                } else {
                    self.next().map(String::from)
                };
                format!(r"\p{{{}}}", name.ok_or("invalid character class range")?)
            }
        };
        Ok(Some(format!(
            "[{}{items}]",
            if is_negated { "^" } else { "" }
        )))
    }

    fn character(&mut self) -> Parsed<char> {
        if !self.eat("\\") {
            return self.next().ok_or("missing closing ]");
        }
        self.escape().ok_or("invalid escape sequence")
    }

    fn escape(&mut self) -> Option<char> {
        let octal = self
            .0
            .bytes()
            .take(3)
            .take_while(|byte| (b'0'..b'8').contains(byte))
            .count();
        // A single digit other than 0 would be a backreference.
        let (digits, radix) = if octal > 1 || self.0.starts_with('0') {
            (self.take(octal)?, 8)
        } else if self.eat("x{") {
            (self.until("}")?, 16)
        } else if self.eat("x") {
            (self.take(2)?, 16)
        } else {
            let letter = self.next()?;
            let control = "afnrtv"
                .find(letter)
                .map(|index| char::from(b"\x07\x0c\n\r\t\x0b"[index]));
            return control.or((letter.is_ascii() && !letter.is_alphanumeric()).then_some(letter));
        };
        char::from_u32(u32::from_str_radix(digits, radix).ok()?)
            .filter(|_| !digits.starts_with('+'))
    }

    fn take(&mut self, bytes: usize) -> Option<&'a str> {
        let (text, rest) = self.0.split_at_checked(bytes)?;
        self.0 = rest;
        Some(text)
    }
}

/// After the line with the texts, each line has a pattern and what Go 1.26's `regexp` answered: `null` if it does not
/// compile, or else one digit for each text, which is 1 if it matches.
#[test]
fn agrees_with_go() {
    let mut lines = include_str!("testdata/go-regex.jsonl").lines();
    let texts: Vec<String> = serde_json::from_str(lines.next().unwrap()).unwrap();
    let differences = Vec::from_iter(lines.filter(|line| {
        let (pattern, expected): (String, Option<String>) = serde_json::from_str(line).unwrap();
        let matches = |regex: Regex| {
            texts
                .iter()
                .map(|text| if regex.is_match(text) { '1' } else { '0' })
                .collect()
        };
        compile(&pattern).ok().map(matches) != expected
    }));
    assert_eq!(differences, [""; 0]);
}
