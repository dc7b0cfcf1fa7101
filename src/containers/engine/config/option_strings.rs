//! Parses mount propagation modes and tmpfs options. An unknown option is an error that names it.

use orc_base::{Error, Result};
use orc_notation::mount::{PROPAGATIONS, TmpfsOptions};
use orc_runtime::spec::{Mount, Propagation};

/// Parses Docker's propagation modes. Non-recursive modes are treated as recursive.
pub(crate) fn parse_propagation(mode: Option<&str>) -> Result<Propagation> {
    match mode.unwrap_or_default() {
        "" | "rprivate" | "private" => Ok(Propagation::Private),
        "rslave" | "slave" => Ok(Propagation::Slave),
        "rshared" | "shared" => Ok(Propagation::Shared),
        other => Err(Error::invalid(format!(
            "invalid mount propagation `{}`: use private, rprivate, slave, rslave, shared or rshared",
            other.escape_default()
        ))),
    }
}

/// A tmpfs mount for the runtime. `size_bytes` and `mode` take precedence over `options`, each of which
/// may be a comma-separated list.
pub(crate) fn tmpfs(
    target: &str,
    size_bytes: Option<u64>,
    mode: Option<u32>,
    options: &[String],
) -> Result<Mount> {
    let options: TmpfsOptions = options.join(",").parse()?;
    let (mut uid, mut gid, mut readonly, mut exec) = (None, None, false, false);
    let mut extra = Vec::new();
    for option in &options.others {
        let invalid = || {
            Error::invalid(format!(
                "invalid tmpfs option `{}`: see tmpfs(5) and mount(8)",
                option.escape_default()
            ))
        };
        let (key, value) = option.split_once('=').unwrap_or((option, ""));
        match key {
            "uid" => uid = Some(value.parse().map_err(|_| invalid())?),
            "gid" => gid = Some(value.parse().map_err(|_| invalid())?),
            "ro" | "rw" => readonly = key == "ro",
            "exec" | "noexec" => exec = key == "exec",
            "suid" | "nosuid" | "dev" | "nodev" | "atime" | "noatime" | "diratime"
            | "nodiratime" | "strictatime" | "nostrictatime" | "sync" | "async" | "dirsync"
            | "noswap" | "size" | "nr_inodes" | "nr_blocks" | "mpol" => extra.push(option.clone()),
            // The kernel's defaults, and mandatory locks, which Linux 5.15 removed.
            "" | "defaults" | "relatime" | "norelatime" | "mand" | "nomand" => {}
            // A new tmpfs has no peer mounts to propagate to.
            _ if PROPAGATIONS.contains(&key) => {}
            _ => return Err(invalid()),
        }
    }
    Ok(Mount::Tmpfs {
        target: target.into(),
        size_bytes: size_bytes.or(options.size_bytes),
        mode: mode.or(options.mode),
        uid,
        gid,
        readonly,
        exec,
        options: extra,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_tmpfs_options() {
        let options = [
            "size=64m,mode=0755,noexec".into(),
            "ro,uid=5,defaults,noatime".into(),
        ];
        let parsed = tmpfs("/t", None, None, &options);
        assert_eq!(
            parsed.unwrap(),
            Mount::Tmpfs {
                target: "/t".into(),
                size_bytes: Some(64 << 20),
                mode: Some(0o755),
                uid: Some(5),
                gid: None,
                readonly: true,
                exec: false,
                options: vec!["noatime".into()],
            }
        );
    }
}
