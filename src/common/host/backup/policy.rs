//! Where backups go, when they are made, and how long they are kept.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use orc_base::{Error, Result, Time};
use serde::{Deserialize, Serialize};

use crate::backup::manifest::Scope;

/// restic's other backends.
const UNSUPPORTED: [&str; 9] = [
    "azure", "b2", "gs", "http", "https", "rclone", "rest", "sftp", "swift",
];

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Policy {
    pub scope: Scope,
    pub repository: Repository,
    /// In the notation of [`orc_base::schedule::Schedule`].
    pub schedule: Option<String>,
    pub keep: Keep,
    pub freeze_timeout: Duration,
    /// See [`Retention::is_exact`]. Never stored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_exactly: bool,
}

impl Policy {
    pub fn retention(&self) -> Retention {
        Retention {
            keep: self.keep,
            is_scheduled: self.schedule.is_some(),
            is_exact: self.keeps_exactly,
        }
    }
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Retention {
    pub keep: Keep,
    pub is_scheduled: bool,
    /// `keep` was given for this command, and also applies to manual and recent backups.
    pub is_exact: bool,
}

/// A policy without its secrets, and the outcome of its backups.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PolicyStatus {
    pub subject: String,
    pub cluster: bool,
    pub repository: String,
    pub schedule: Option<String>,
    pub next: Option<Time>,
    pub last_success: Option<Time>,
    /// Why the last backup failed.
    pub error: Option<String>,
    pub is_overdue: bool,
    /// What the last backup lacks.
    #[serde(default)]
    pub missing: Vec<String>,
    /// Why no backups are made.
    pub paused: Option<String>,
    /// The project was removed with its volumes, so the schedule waits for its return.
    #[serde(default)]
    pub is_idle: bool,
    pub last_verified: Option<Time>,
    pub verify_error: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repository {
    pub location: Location,
    pub password: String,
    pub region: Option<String>,
    /// Without them, requests to S3 are anonymous.
    pub credentials: Option<S3Credentials>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct S3Credentials {
    pub key_id: String,
    pub secret: String,
    pub token: Option<String>,
}

/// A repository's address, in restic's notation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Location {
    /// On the daemon's host.
    Directory(PathBuf),
    S3 {
        endpoint: String,
        bucket: String,
        prefix: String,
    },
}

impl FromStr for Location {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let invalid = || Error::invalid("use a directory, or s3:https://HOST/BUCKET[/PREFIX]");
        let address = match text.split_once(':') {
            Some(("s3", address)) => address,
            Some(("local", path)) if !path.is_empty() => return Ok(Self::Directory(path.into())),
            Some((scheme, _)) if UNSUPPORTED.contains(&scheme) => {
                return Err(invalid().within(format!("{scheme} repositories are not supported")));
            }
            // A mistyped scheme must not become a directory on the disk that is being backed up.
            Some((scheme, _)) if scheme.len() > 1 && !scheme.contains(['/', '\\']) => {
                return Err(invalid());
            }
            _ if text.trim().is_empty() => return Err(invalid()),
            _ => return Ok(Self::Directory(text.into())),
        };
        let (scheme, rest) = address
            .split_once("://")
            .unwrap_or(("https", address.trim_start_matches('/')));
        let (host, path) = rest.split_once('/').ok_or_else(invalid)?;
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        if rest
            .split_once('@')
            .is_some_and(|(user, _)| user.contains(':') || !user.contains('/'))
        {
            return Err(Error::invalid(
                "the address must not contain credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            ));
        }
        let is_plain = |part: &str| {
            !part.is_empty()
                && part
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte))
        };
        if !matches!(scheme, "http" | "https") || !is_plain(host) || !is_plain(bucket) {
            return Err(invalid());
        }
        Ok(Self::S3 {
            endpoint: format!("{scheme}://{host}"),
            bucket: bucket.to_owned(),
            prefix: prefix.trim_matches('/').to_owned(),
        })
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => path.display().fmt(f),
            Self::S3 {
                endpoint,
                bucket,
                prefix,
            } => f.write_str(format!("s3:{endpoint}/{bucket}/{prefix}").trim_end_matches('/')),
        }
    }
}

/// The counts of `restic forget --keep-…`. If all are 0, every backup is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Keep {
    pub last: u16,
    pub hourly: u16,
    pub daily: u16,
    pub weekly: u16,
    pub monthly: u16,
    pub yearly: u16,
}

/// Parses `hourly=24,daily=30`.
impl FromStr for Keep {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut keep = Self::default();
        for rule in text.split_terminator(',') {
            let (name, count) = rule.split_once('=').unwrap_or((rule, ""));
            *match name.trim() {
                "last" => &mut keep.last,
                "hourly" => &mut keep.hourly,
                "daily" => &mut keep.daily,
                "weekly" => &mut keep.weekly,
                "monthly" => &mut keep.monthly,
                "yearly" => &mut keep.yearly,
                _ => {
                    return Err(Error::invalid(format!(
                        "unknown rule `{name}`: use last, hourly, daily, weekly, monthly or yearly"
                    )));
                }
            } = count.trim().parse().map_err(|_| {
                Error::invalid(format!("`{name}` needs a count from 0 to {}", u16::MAX))
            })?;
        }
        Ok(keep)
    }
}

#[test]
fn parses_locations_like_restic() {
    for (text, expected) in [
        (
            "s3:s3.amazonaws.com/shop",
            "s3:https://s3.amazonaws.com/shop",
        ),
        (
            "s3://s3.example.com/shop/a/b/",
            "s3:https://s3.example.com/shop/a/b",
        ),
        ("s3:http://[::1]:9000/shop", "s3:http://[::1]:9000/shop"),
        ("local:a:b", "a:b"),
        ("./a:b", "./a:b"),
        (r"C:\backups", r"C:\backups"),
    ] {
        assert_eq!(text.parse::<Location>().unwrap().to_string(), expected);
    }
    for text in [
        "",
        "s3:",
        "s3:host",
        "s3:host/",
        "s3:ftp://h/b",
        "s3:https://u:p/q@h/b",
        "sftp:h:/b",
        "S3:h/b",
        "local:",
    ] {
        assert!(text.parse::<Location>().is_err(), "{text}");
    }
}
