//! Parses `-e`, `--env-file`, `--label`, `--label-file` and other `KEY=value` flags.

use std::collections::BTreeMap;
use std::path::PathBuf;

use orc_base::{Error, Result};

/// The size limit of an env file or label file.
pub const MAX_FILE_BYTES: u64 = 1 << 20;

/// Parses `-e NAME[=value]`. A bare name takes its value from the client's environment. If it is unset there,
/// the bare name is returned, which removes the variable from the image's environment.
pub fn variable(text: &str, getenv: &dyn Fn(&str) -> Option<String>) -> Result<String> {
    let name = text.split('=').next().unwrap_or_default();
    if name.is_empty() {
        return Err(Error::invalid(format!(
            "invalid environment variable `{text}`: use NAME=value or NAME"
        )));
    }
    match text.contains('=') {
        true => Ok(text.to_owned()),
        false => {
            Ok(getenv(text).map_or_else(|| text.to_owned(), |value| format!("{text}={value}")))
        }
    }
}

/// Parses an env file. There is no quoting or expansion, `#` at the start of a line begins a comment, and a
/// bare name is included only if it is set in the client's environment.
fn variables(
    file: &str,
    text: &str,
    getenv: &dyn Fn(&str) -> Option<String>,
) -> Result<Vec<String>> {
    let mut variables = Vec::new();
    for (number, line) in lines(text) {
        let (name, value) = line
            .split_once('=')
            .map_or((line, None), |(name, value)| (name, Some(value)));
        if name.is_empty() || name.contains(char::is_whitespace) {
            return Err(Error::invalid(format!(
                "{file}:{number}: invalid variable name `{name}`"
            )));
        }
        // A `#` inside a line starts no comment in this format.
        orc_base::text::check_value(line)
            .map_err(|error| error.within(format!("{file}:{number}")))?;
        match (value, getenv(name)) {
            (Some(value), _) => variables.push(format!("{name}={value}")),
            (None, Some(value)) => variables.push(format!("{name}={value}")),
            (None, None) => {}
        }
    }
    Ok(variables)
}

/// Parses a label file into `key[=value]` lines.
pub fn parse_label_file(file: &str, text: &str) -> Result<Vec<String>> {
    let labels = lines(text).map(|(number, line)| match line.starts_with('=') {
        true => Err(Error::invalid(format!(
            "{file}:{number}: invalid label `{line}`: empty key"
        ))),
        false => Ok(line.to_owned()),
    });
    labels.collect()
}

fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.lines()
        .enumerate()
        .map(|(index, line)| (index + 1, line.trim_start()))
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Collects `key=value` pairs into a map. A bare key has an empty value, and the last duplicate wins.
pub fn parse_pairs<'a>(
    kind: &str,
    texts: impl IntoIterator<Item = &'a String>,
) -> Result<BTreeMap<String, String>> {
    let pair = |text: &String| {
        let (key, value) = text.split_once('=').unwrap_or((text, ""));
        match key.is_empty() {
            true => Err(Error::invalid(format!(
                "invalid {kind} `{text}`: use KEY=value"
            ))),
            false => Ok((key.to_owned(), value.to_owned())),
        }
    };
    texts.into_iter().map(pair).collect()
}

/// The client's working directory, variables and files, which flags can refer to.
pub struct Environment<'a> {
    /// The base for relative paths.
    pub directory: PathBuf,
    /// Looks up an environment variable.
    pub variable: &'a dyn Fn(&str) -> Option<String>,
    /// Reads a text file.
    pub read: &'a dyn Fn(&str) -> Result<String>,
}

impl Environment<'_> {
    /// The variables of `--env-file`, then those of `-e`.
    pub fn variables(&self, texts: &[String], files: &[String]) -> Result<Vec<String>> {
        let mut all = Vec::new();
        for file in files {
            all.extend(variables(file, &(self.read)(file)?, self.variable)?);
        }
        for text in texts {
            all.push(variable(text, self.variable)?);
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn getenv(name: &str) -> Option<String> {
        (name == "HOME").then(|| "/root".to_owned())
    }

    #[test]
    fn bare_names_inherit_from_environment() {
        assert_eq!(variable("A=b=c", &getenv).unwrap(), "A=b=c");
        assert_eq!(variable("A=", &getenv).unwrap(), "A=");
        assert_eq!(variable("HOME", &getenv).unwrap(), "HOME=/root");
        assert_eq!(variable("NOPE", &getenv).unwrap(), "NOPE");
        assert!(variable("=x", &getenv).is_err());
        assert!(variable("", &getenv).is_err());
    }

    #[test]
    fn parses_env_files() {
        let text = "# comment\n\nA=1\n  B=two words # kept\nHOME\nNOPE\n";
        assert_eq!(
            variables("x.env", text, &getenv).unwrap(),
            ["A=1", "B=two words # kept", "HOME=/root"]
        );
        let error = variables("x.env", "A=1\nB C=2", &getenv).unwrap_err();
        assert_eq!(error.to_string(), "x.env:2: invalid variable name `B C`");
    }

    #[test]
    fn parses_key_value_pairs() {
        let texts = ["a=1".to_owned(), "b".to_owned(), "a=2".to_owned()];
        let map = parse_pairs("label", &texts).unwrap();
        assert_eq!(map["a"], "2");
        assert_eq!(map["b"], "");
        assert!(parse_pairs("label", &["=x".to_owned()]).is_err());
        assert!(parse_label_file("l", "a=1\n=2").is_err());
    }
}
