//! Recognizes SOPS files by their content, and decrypts them with the user's `sops`, through pipes.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Write};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use orc_base::{Context, Error, Result};
use parking_lot::Mutex;
use serde_json::Value;

use crate::load::files::{self, MAX_FILE_BYTES};

/// The start of every encrypted value, including the MAC.
const MARK: &str = "ENC[AES256_GCM,data:";
const MAX_CACHED_FILES: usize = 256;

/// The daemon sets this variable for the files of a Git source: they get this age key, which may be empty, and no other.
pub const ONLY_KEY: &str = "ORC_SOURCE_SOPS_KEY";

/// A file with encrypted values.
pub struct Encrypted<'a> {
    path: &'a Path,
    text: String,
}

/// The decrypted content of an env file.
pub enum Variables {
    /// In the syntax that the file would have without encryption.
    Text(String),
    /// From YAML or JSON.
    Literal(BTreeMap<String, String>),
}

/// Returns `content`, decrypted if it is in SOPS format.
pub fn plaintext(path: &Path, content: Vec<u8>) -> Result<Vec<u8>> {
    Encrypted::recognize(path, &content).map_or(Ok(content), |file| file.decrypt())
}

impl<'a> Encrypted<'a> {
    /// A file that has lost its metadata counts too, so that it fails instead of being passed on.
    pub fn recognize(path: &'a Path, content: &[u8]) -> Option<Self> {
        let text = orc_base::text::decode("", content)
            .unwrap_or_else(|_| String::from_utf8_lossy(content).into_owned());
        let has_value = |line: &str| line.contains(MARK) && !line.trim_start().starts_with('#');
        text.lines().any(has_value).then(|| Self {
            path,
            // Git on Windows converts line ends, and sops rejects them in an env file.
            text: text.replace("\r\n", "\n"),
        })
    }

    /// Whether the file may set this variable. Names are hidden only in the binary format.
    pub(crate) fn may_set(&self, name: &str) -> bool {
        self.text.contains(name) || self.format().is_ok_and(|format| format == "binary")
    }

    /// The value for `--input-type`.
    fn format(&self) -> Result<&'static str> {
        let has_line = |start| self.text.lines().any(|line| line.starts_with(start));
        if self.text.len() as u64 > MAX_FILE_BYTES {
            let limit = MAX_FILE_BYTES >> 20;
            Err(Error::invalid(format!("it is larger than {limit} MiB")))
        } else if let Ok(Value::Object(members)) = serde_json::from_str(&self.text) {
            // sops stores any other file as JSON with one value, and tells the two apart by the extension.
            let is_binary = members.len() == 2
                && members.get("data").is_some_and(Value::is_string)
                && self.path.extension().is_none_or(|last| last != "json");
            Ok(if is_binary { "binary" } else { "json" })
        } else if has_line("sops_mac=") {
            Ok("dotenv")
        } else if has_line("[sops]") {
            Ok("ini")
        } else if has_line("sops:") {
            Ok("yaml")
        } else {
            Err(Error::invalid(
                "it has encrypted values, but its SOPS metadata is missing or damaged",
            ))
        }
    }

    /// The content in its own format.
    pub fn decrypt(&self) -> Result<Vec<u8>> {
        self.decrypt_as(None)
    }

    pub fn variables(&self) -> Result<Variables> {
        if matches!(self.format(), Ok("dotenv" | "binary")) {
            return files::decode(self.path, &self.decrypt()?).map(Variables::Text);
        }
        let members: BTreeMap<String, Value> =
            serde_json::from_slice(&self.decrypt_as(Some("json"))?)?;
        let pairs = members.into_iter().map(|(name, value)| match value {
            Value::String(text) => Ok((name, text)),
            Value::Null => Ok((name, String::new())),
            Value::Bool(_) | Value::Number(_) => Ok((name, value.to_string())),
            Value::Array(_) | Value::Object(_) => Err(Error::invalid(format!(
                "{}: `{name}` is nested, but an env file has only names and values",
                self.path.display()
            ))),
        });
        pairs.collect::<Result<_>>().map(Variables::Literal)
    }

    fn decrypt_as(&self, output: Option<&'static str>) -> Result<Vec<u8>> {
        // A command loads its project several times, and each decryption may need a passphrase or a hardware key.
        static CACHE: Mutex<BTreeMap<(&str, String), Vec<u8>>> = Mutex::new(BTreeMap::new());
        let describe = || format!("decrypt {}", self.path.display());
        let input = self.format().context(describe)?;
        let key = (output.unwrap_or(input), self.text.clone());
        let mut cache = CACHE.lock();
        if let Some(content) = cache.get(&key) {
            return Ok(content.clone());
        }
        let content = match run(&self.text, input, key.0) {
            Ok(output) if output.status.success() => Ok(output.stdout),
            Ok(output) => Err(failure(&output)),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Err("`sops` is not installed, or not in PATH: see https://getsops.io".to_owned())
            }
            Err(error) => Err(format!("run `sops`: {error}")),
        };
        let content = content.map_err(Error::invalid).context(describe)?;
        if cache.len() < MAX_CACHED_FILES {
            cache.insert(key, content.clone());
        }
        Ok(content)
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "only the user's own sops knows all their key services"
)]
fn run(text: &str, input: &str, output: &str) -> std::io::Result<Output> {
    let mut command = Command::new("sops");
    if let Some(key) = only_key() {
        // A key service would accept the host's identity, so none may be reachable.
        let unusable = ["HTTP_PROXY", "HTTPS_PROXY"].map(|name| (name, "http://127.0.0.1:0"));
        command
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command
            .envs(unusable)
            .env("HOME", "/nonexistent")
            .env("GNUPGHOME", "/nonexistent")
            .env("SOPS_AGE_KEY", key);
    }
    let types = ["--input-type", input, "--output-type", output];
    if cfg!(windows) {
        command.arg("decrypt").args(types);
    } else {
        // A `.sops.yaml` can set the indentation, which would make the content depend on the working directory.
        command.args(["--config", "/dev/null", "--decrypt"]);
        command.args(types).arg("/dev/stdin");
    }
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let stdin = child.stdin.take();
    std::thread::scope(|scope| {
        // If sops stops reading, its exit status says why.
        scope.spawn(|| stdin.map(|mut stdin| stdin.write_all(text.as_bytes())));
        child.wait_with_output()
    })
}

fn only_key() -> Option<String> {
    orc_base::os::env_vars().find_map(|(name, value)| (name == ONLY_KEY).then_some(value))
}

fn failure(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stderr);
    let words = Vec::from_iter(text.split_whitespace().filter(|word| *word != "|")).join(" ");
    match output.status.code() {
        // Its own message has an unsalted hash of the values.
        Some(51) => "MAC mismatch: the file was changed without sops".to_owned(),
        Some(128) if only_key().is_some() => {
            "the Git source has no key for it: add the Git source with `--sops-key` or `--allow sops`"
                .to_owned()
        }
        Some(128) => format!("sops has no key for it, such as SOPS_AGE_KEY_FILE: {words}"),
        _ => format!("sops failed ({}): {words}", output.status),
    }
}
