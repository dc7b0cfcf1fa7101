//! Validates and applies the limits that the kernel enforces per process rather than per cgroup: ulimits and
//! the OOM score.

use std::collections::BTreeMap;

use orc_base::{Context, Error, Kind, Result};
use orc_host::container::Ulimit;
use orc_linux::root::Root;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::{Deserialize, Serialize};

const RESOURCES: [(&str, Resource); 16] = [
    ("as", Resource::As),
    ("core", Resource::Core),
    ("cpu", Resource::Cpu),
    ("data", Resource::Data),
    ("fsize", Resource::Fsize),
    ("locks", Resource::Locks),
    ("memlock", Resource::Memlock),
    ("msgqueue", Resource::Msgqueue),
    ("nice", Resource::Nice),
    ("nofile", Resource::Nofile),
    ("nproc", Resource::Nproc),
    ("rss", Resource::Rss),
    ("rtprio", Resource::Rtprio),
    ("rttime", Resource::Rttime),
    ("sigpending", Resource::Sigpending),
    ("stack", Resource::Stack),
];

/// The limits of a container's first process and of its execs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ProcessLimits {
    /// Resource limits of setrlimit(2).
    pub ulimits: Vec<Ulimit>,
    /// The OOM killer's preference for the process, -1000 to 1000.
    pub oom_score_adj: Option<i32>,
}

impl ProcessLimits {
    /// Rejects values that the kernel would reject.
    pub fn validate(&self) -> Result<()> {
        let Self {
            ulimits,
            oom_score_adj,
        } = self;
        if oom_score_adj.is_some_and(|score| !(-1000..=1000).contains(&score)) {
            return Err(Error::invalid(
                "oom_score_adj is out of range: use -1000 to 1000",
            ));
        }
        ulimits.iter().try_for_each(|limit| parse(limit).map(drop))
    }

    /// Applies the limits to this process, and returns a warning for each that the host does not permit.
    /// `proc` provides the container's procfs, and is called only if a limit needs it.
    pub(crate) fn apply(&self, proc: impl FnOnce() -> Result<Root>) -> Result<Vec<Error>> {
        let Self {
            ulimits,
            oom_score_adj,
        } = self;
        let mut warnings = Vec::new();
        // Set before the ulimits, which may not allow opening another file.
        if let Some(score) = oom_score_adj {
            warnings.extend(set_oom_score(&proc()?, *score)?);
        }
        for limit in ulimits {
            warnings.extend(set_ulimit(limit)?);
        }
        Ok(warnings)
    }
}

fn set_oom_score(proc: &Root, score: i32) -> Result<Option<Error>> {
    let file = proc.open_at("self/oom_score_adj", OFlags::WRONLY, Mode::empty());
    match file.and_then(|file| Ok(rustix::io::write(file, score.to_string().as_bytes())?)) {
        Ok(_) => Ok(None),
        Err(error) if error.kind() == Kind::Denied => Ok(Some(
            error.within(format!("cannot set oom_score_adj to {score}")),
        )),
        Err(error) => Err(error.within(format!("set oom_score_adj to {score}"))),
    }
}

/// The hard limits of this process by name, except those that are unlimited.
pub fn hard_limits() -> BTreeMap<String, u64> {
    let hard = |(name, resource): (&str, _)| Some((name.into(), getrlimit(resource).maximum?));
    RESOURCES.into_iter().filter_map(hard).collect()
}

fn parse(limit: &Ulimit) -> Result<(Resource, Rlimit)> {
    let Ulimit { name, soft, hard } = limit;
    let known = RESOURCES.iter().find(|(known, _)| known == name);
    let Some((_, resource)) = known.filter(|_| *soft >= -1 && *hard >= -1) else {
        return Err(Error::invalid(format!(
            "invalid ulimit {}={soft}:{hard}: the name must be one of {}, and each limit a number or -1",
            name.escape_default(),
            RESOURCES.map(|(name, _)| name).join(", ")
        )));
    };
    if *hard != -1 && (*soft == -1 || soft > hard) {
        return Err(Error::invalid(format!(
            "ulimit {name}: soft limit {soft} exceeds hard limit {hard}"
        )));
    }
    let [current, maximum] = [*soft, *hard].map(|value| u64::try_from(value).ok());
    Ok((*resource, Rlimit { current, maximum }))
}

/// If this process may not raise the hard limit, keeps the current one and returns a warning.
fn set_ulimit(limit: &Ulimit) -> Result<Option<Error>> {
    let (resource, requested) = parse(limit)?;
    let context = || format!("set ulimit {}", limit.name);
    let maximum = match setrlimit(resource, requested) {
        Err(Errno::PERM) => set_capped(resource, requested).context(context)?,
        result => return result.map(|()| None).context(context),
    };
    let display = |limit: Option<u64>| limit.map_or("unlimited".into(), |limit| limit.to_string());
    Ok(Some(Error::denied(format!(
        "ulimit {} cannot be raised to {} on this host: it remains {}",
        limit.name,
        display(requested.maximum),
        display(maximum)
    ))))
}

/// Sets a limit without exceeding the current hard limit. Returns the new hard limit.
pub(crate) fn set_capped(resource: Resource, requested: Rlimit) -> Result<Option<u64>, Errno> {
    let maximum = min_limit(requested.maximum, getrlimit(resource).maximum);
    let current = min_limit(requested.current, maximum);
    setrlimit(resource, Rlimit { current, maximum }).map(|()| maximum)
}

/// `None` is unlimited.
fn min_limit(left: Option<u64>, right: Option<u64>) -> Option<u64> {
    left.into_iter().chain(right).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn none_is_unlimited() {
        assert_eq!(min_limit(None, Some(5)), Some(5));
        assert_eq!(min_limit(Some(3), Some(5)), Some(3));
        assert_eq!(min_limit(None, None), None);
    }

    #[test]
    fn parses_names_and_limits() {
        let parse = |name: &str, soft, hard| {
            let name = name.into();
            parse(&Ulimit { name, soft, hard }).map(|(_, limit)| (limit.current, limit.maximum))
        };
        assert_eq!(parse("nofile", 5, -1).unwrap(), (Some(5), None));
        assert_eq!(parse("core", -1, -1).unwrap(), (None, None));
        for (name, soft, hard) in [
            ("", 1, 1),
            ("files", 1, 1),
            ("nofile ", 1, 1),
            ("core", -2, 1),
            ("core", -1, 1),
            ("core", 2, 1),
        ] {
            assert!(parse(name, soft, hard).is_err(), "{name}={soft}:{hard}");
        }
    }
}
