//! Reads what flags refer to: the working directory, environment variables, files and standard input.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::PathBuf;

use orc_base::{Context, Error, Result};
use orc_notation::flags::env::{Environment, MAX_FILE_BYTES};

pub fn current_dir() -> Result<PathBuf> {
    std::env::current_dir().context(|| "get the working directory")
}

/// The working directory and variables of this process.
pub fn environment() -> Result<Environment<'static>> {
    current_dir().map(environment_in)
}

/// Like [`environment`], for a given directory.
pub fn environment_in(directory: PathBuf) -> Environment<'static> {
    Environment {
        directory,
        variable: &|name| std::env::var(name).ok(),
        read: &|file| read_file(file),
    }
}

/// Resolves the variables of `-e` and `--env-file`. Works even if the working directory has been deleted.
pub fn variables(texts: &[String], files: &[String]) -> Result<Vec<String>> {
    environment_in(PathBuf::new()).variables(texts, files)
}

/// `--build-arg`. A name alone takes its value from the environment, or is left unset.
pub fn build_args(texts: &[String]) -> Result<BTreeMap<String, String>> {
    let variables = variables(texts, &[])?;
    let pairs = variables.iter().filter_map(|text| text.split_once('='));
    Ok(pairs
        .map(|(name, value)| (name.into(), value.into()))
        .collect())
}

/// Reads an env or label file as text.
pub fn read_file(path: &str) -> Result<String> {
    let bytes = orc_base::fs::read_limited(std::path::Path::new(path), MAX_FILE_BYTES)?;
    orc_base::text::decode(path, &bytes)
}

/// Reads at most `limit` bytes from a file, or from standard input for `-`.
pub fn read(file: &str, limit: u64) -> Result<Vec<u8>> {
    if file != "-" {
        return orc_base::fs::read_limited(std::path::Path::new(file), limit);
    }
    let mut bytes = Vec::new();
    std::io::stdin()
        .lock()
        .take(limit + 1)
        .read_to_end(&mut bytes)
        .context(|| "read standard input")?;
    match bytes.len() as u64 > limit {
        true => Err(Error::invalid(format!(
            "standard input exceeds {limit} bytes"
        ))),
        false => Ok(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_up_to_a_limit() {
        let path = std::env::temp_dir().join(format!("orc-source-{}", std::process::id()));
        std::fs::write(&path, b"a\0b").unwrap();
        assert_eq!(read(path.to_str().unwrap(), 3).unwrap(), b"a\0b");
        std::fs::remove_file(&path).unwrap();
        assert!(read(path.to_str().unwrap(), 3).is_err());
    }
}
