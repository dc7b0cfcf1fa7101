//! Parses the options of `RUN --mount`, after variable expansion.
//!
//! See <https://docs.docker.com/reference/dockerfile/#run---mount>. The options are one CSV record, so a
//! value that contains a comma must be double-quoted.

use std::fmt;

use orc_base::{Error, Result, spelling, units};
use orc_notation::flags::csv;
use orc_notation::mount::Sharing;

/// The `type` option.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MountKind {
    /// A bind mount from a stage, image or context.
    #[default]
    Bind,
    /// A directory that persists across builds.
    Cache,
    Tmpfs,
    Secret,
    /// An SSH agent socket.
    Ssh,
}

impl fmt::Display for MountKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Bind => "bind",
            Self::Cache => "cache",
            Self::Tmpfs => "tmpfs",
            Self::Secret => "secret",
            Self::Ssh => "ssh",
        })
    }
}

const KINDS: [MountKind; 5] = [
    MountKind::Bind,
    MountKind::Cache,
    MountKind::Tmpfs,
    MountKind::Secret,
    MountKind::Ssh,
];

/// The parsed options of a mount. Fields are named after the options.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MountOptions {
    pub kind: MountKind,
    pub from: Option<String>,
    pub source: Option<String>,
    pub target: Option<String>,
    /// From `readonly` or `readwrite`. The default depends on the type.
    pub readonly: bool,
    /// `size`, in bytes.
    pub size_bytes: Option<u64>,
    pub id: Option<String>,
    pub sharing: Sharing,
    pub required: bool,
    pub env: Option<String>,
    pub mode: Option<u32>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
}

const OPTIONS: [&str; 14] = [
    "type",
    "from",
    "source",
    "target",
    "readonly",
    "readwrite",
    "size",
    "id",
    "sharing",
    "required",
    "env",
    "mode",
    "uid",
    "gid",
];

/// An option's canonical lowercase name, and its value if it has one.
pub(crate) type MountOption = (String, Option<String>);

/// Splits a mount into options. Fails on an unterminated quote or an unknown option.
pub(crate) fn split(text: &str) -> Result<Vec<MountOption>> {
    let mut options = Vec::new();
    let fields = csv::parse_options(text)
        .map_err(|reason| Error::invalid(format!("invalid mount options: {reason}")))?;
    for (name, value) in fields {
        let name = name.trim().to_ascii_lowercase();
        let name = match name.as_str() {
            "src" => "source",
            "dst" | "destination" => "target",
            "ro" => "readonly",
            "rw" => "readwrite",
            other => other,
        };
        if !OPTIONS.contains(&name) {
            let hint = match spelling::nearest(name, OPTIONS) {
                Some(suggestion) => format!(", did you mean {suggestion}?"),
                None => format!("; valid options: {}", OPTIONS.join(" ")),
            };
            return Err(Error::invalid(format!("unknown mount option {name}{hint}")));
        }
        let is_boolean = ["readonly", "readwrite", "required"].contains(&name);
        if value.is_none() && !is_boolean {
            return Err(Error::invalid(format!(
                "mount option {name} requires a value: {name}=…"
            )));
        }
        options.push((name.into(), value));
    }
    Ok(options)
}

impl MountOptions {
    /// Parses expanded options. Fails on invalid values and combinations.
    pub(crate) fn parse(options: &[MountOption]) -> Result<Self> {
        let mut mount = Self::default();
        let mut readonly = None;
        let mut sharing = None;
        for (name, value) in options {
            let text = value.clone().unwrap_or_default();
            match name.as_str() {
                "type" => mount.kind = one_of(name, &text, &KINDS)?,
                "from" => mount.from = Some(text),
                "source" => mount.source = Some(text),
                "target" => mount.target = Some(text),
                "readonly" => readonly = Some(boolean(name, value.as_deref())?),
                "readwrite" => readonly = Some(!boolean(name, value.as_deref())?),
                "required" => mount.required = boolean(name, value.as_deref())?,
                "size" => mount.size_bytes = Some(units::parse_bytes(&text)?),
                "id" => mount.id = Some(text),
                "sharing" => sharing = Some(parse_sharing(&text)?),
                "env" => mount.env = Some(text),
                "mode" => mount.mode = Some(number(name, &text, 8)?),
                "uid" => mount.uid = Some(number(name, &text, 10)?),
                _ => mount.gid = Some(number(name, &text, 10)?),
            }
        }
        let writable_by_default = matches!(mount.kind, MountKind::Cache | MountKind::Tmpfs);
        mount.readonly = readonly.unwrap_or(!writable_by_default);
        mount.sharing = sharing.unwrap_or_default();
        mount.check(options)?;
        Ok(mount)
    }

    fn check(&self, options: &[MountOption]) -> Result<()> {
        use MountKind::{Bind, Cache, Secret, Ssh, Tmpfs};
        // As in BuildKit, harmless options that do not apply, such as `id` on a bind mount, are accepted.
        let valid_kinds: [(&str, &[MountKind]); 8] = [
            ("from", &[Bind, Cache, Tmpfs, Ssh]),
            ("source", &[Bind, Cache, Tmpfs, Secret]),
            ("size", &[Tmpfs]),
            ("sharing", &[Cache]),
            ("required", &[Secret, Ssh]),
            ("mode", &[Cache, Secret, Ssh]),
            ("uid", &[Cache, Secret, Ssh]),
            ("gid", &[Cache, Secret, Ssh]),
        ];
        for (name, _) in options {
            let rule = valid_kinds.iter().find(|(other, _)| other == name);
            if rule.is_some_and(|(_, kinds)| !kinds.contains(&self.kind)) {
                return Err(Error::invalid(format!(
                    "mount option {name} is not valid for mount type {}",
                    self.kind
                )));
            }
        }
        let is_unset = |text: &Option<String>| text.as_ref().is_none_or(String::is_empty);
        match self.kind {
            Secret if is_unset(&self.source) && is_unset(&self.target) && is_unset(&self.id) => {
                Err(Error::invalid(
                    "a secret mount requires id, source or target",
                ))
            }
            Secret if !is_unset(&self.source) && !is_unset(&self.id) => Err(Error::invalid(
                "a secret mount cannot have both id and source: they are synonyms",
            )),
            _ => Ok(()),
        }
    }
}

fn one_of<T: fmt::Display + Copy>(name: &str, text: &str, known: &[T]) -> Result<T> {
    let names: Vec<String> = known.iter().map(T::to_string).collect();
    let lower = text.to_ascii_lowercase();
    if let Some(index) = names.iter().position(|name| *name == lower) {
        return Ok(known[index]);
    }
    let hint = match spelling::nearest(&lower, names.iter().map(String::as_str)) {
        Some(suggestion) => format!(", did you mean {suggestion}?"),
        None => format!("; valid values: {}", names.join(" ")),
    };
    Err(Error::invalid(format!(
        "unknown mount {name} `{text}`{hint}"
    )))
}

fn parse_sharing(text: &str) -> Result<Sharing> {
    let index = one_of("sharing", text, &["shared", "private", "locked"])?;
    Ok(match index {
        "private" => Sharing::Private,
        "locked" => Sharing::Locked,
        _ => Sharing::Shared,
    })
}

fn boolean(name: &str, value: Option<&str>) -> Result<bool> {
    match value.map(str::to_ascii_lowercase).as_deref() {
        None | Some("true" | "1" | "t") => Ok(true),
        Some("false" | "0" | "f") => Ok(false),
        Some(other) => Err(Error::invalid(format!(
            "invalid value `{other}` for mount option {name}: expected true or false"
        ))),
    }
}

fn number(name: &str, text: &str, radix: u32) -> Result<u32> {
    let kind = if radix == 8 {
        "an octal number"
    } else {
        "a number"
    };
    u32::from_str_radix(text, radix)
        .ok()
        .filter(|number| radix != 8 || *number <= 0o7777)
        .filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))
        .ok_or_else(|| {
            Error::invalid(format!(
                "invalid value `{text}` for mount option {name}: expected {kind}"
            ))
        })
}
