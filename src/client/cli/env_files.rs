//! Decrypts the `--env-file` of `run`, `create`, `exec` and `service create`.

use orc_base::{Error, Result};
use orc_commands::input;
use orc_compose::load::sops::{Encrypted, Variables};
use orc_notation::flags::env::Environment;

/// Resolves the variables of `-e` and `--env-file`.
pub(crate) fn variables(texts: &[String], files: &[String]) -> Result<Vec<String>> {
    decrypting(input::environment_in(Default::default())).variables(texts, files)
}

pub(crate) fn environment() -> Result<Environment<'static>> {
    input::environment().map(decrypting)
}

fn decrypting(plain: Environment<'static>) -> Environment<'static> {
    Environment {
        read: &|file| read(file, str::to_owned),
        ..plain
    }
}

/// For `compose run --env-from-file`, which has the syntax of `.env`.
pub(crate) fn read_dotenv(file: &str) -> Result<String> {
    read(file, |value| {
        format!(
            "\"{}\"",
            value
                .replace('\\', "\\\\")
                .replace('"', "\\\"")
                .replace('$', "$$")
        )
    })
}

fn read(file: &str, quote: fn(&str) -> String) -> Result<String> {
    let text = input::read_file(file)?;
    let Some(encrypted) = Encrypted::recognize(file.as_ref(), text.as_bytes()) else {
        return Ok(text);
    };
    let line = |(name, value): (String, String)| {
        if value.contains('\n') {
            return Err(Error::invalid(format!(
                "{file}: {name} has several lines, which `--env-file` does not support"
            )));
        }
        Ok(format!("{name}={}\n", quote(&value)))
    };
    match encrypted.variables()? {
        Variables::Text(text) => Ok(text),
        Variables::Literal(pairs) => pairs.into_iter().map(line).collect(),
    }
}
