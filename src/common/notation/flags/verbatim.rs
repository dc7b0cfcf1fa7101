//! Records how the options of a container were written, so that `inspect` shows them as it does for Docker's clients.

use std::collections::BTreeMap;

use orc_base::Result;
use orc_host::container::{ContainerSpec, Mount};
use serde::Serialize;

/// The members of [`ContainerSpec::verbatim`] that orc's own clients set.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Verbatim<'a> {
    attach: [bool; 3],
    binds: Vec<String>,
    tmpfs: BTreeMap<String, String>,
    security_opt: Vec<String>,
    ipc_mode: &'a str,
}

/// The flags that a [`ContainerSpec`] holds only in normalized form.
pub struct RunFlags<'a> {
    /// Whether the client attaches to stdin, stdout and stderr.
    pub attach: [bool; 3],
    /// `--volume`.
    pub volumes: &'a [String],
    /// `--tmpfs`.
    pub tmpfs: &'a [String],
    /// `--security-opt`.
    pub security_opt: &'a [String],
    /// `--ipc`.
    pub ipc: &'a str,
}

impl RunFlags<'_> {
    /// Sets [`ContainerSpec::verbatim`] of the spec that was made from these flags.
    pub fn record(&self, spec: &mut ContainerSpec) -> Result<()> {
        let bind = |text: &String| {
            let (_, rest) = text.split_once(':')?;
            let target = rest.split(':').next()?;
            // Use the resolved path in place of a relative source.
            Some(
                match spec.mounts.iter().find(|mount| mount.target() == target) {
                    Some(Mount::Bind { source, .. }) => format!("{}:{rest}", source.display()),
                    _ => text.clone(),
                },
            )
        };
        let tmpfs = |text: &String| {
            let (target, options) = text.split_once(':').unwrap_or((text.as_str(), ""));
            (target.to_owned(), options.to_owned())
        };
        let security = |option: &String| match option.split_once(['=', ':']) {
            Some(("systempaths", _)) => None,
            Some(("seccomp", "unconfined" | "builtin")) => Some(option.clone()),
            Some(("seccomp", _)) => Some(format!("seccomp={}", spec.seccomp_profile.as_ref()?)),
            _ => Some(option.clone()),
        };
        let verbatim = Verbatim {
            attach: self.attach,
            binds: self.volumes.iter().filter_map(bind).collect(),
            tmpfs: self.tmpfs.iter().map(tmpfs).collect(),
            security_opt: self.security_opt.iter().filter_map(security).collect(),
            ipc_mode: self.ipc,
        };
        spec.verbatim = Some(serde_json::to_string(&verbatim)?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The text is stored in `container.json`, so later releases must read it.
    #[test]
    fn the_stored_text_is_stable() {
        let mut spec = ContainerSpec::default();
        let flags = RunFlags {
            attach: [false, true, true],
            volumes: &["data:/d:ro".into(), "/anonymous".into()],
            tmpfs: &["/t:size=1m".into()],
            security_opt: &["systempaths=unconfined".into(), "label=disable".into()],
            ipc: "shareable",
        };
        flags.record(&mut spec).unwrap();
        assert_eq!(
            spec.verbatim.unwrap(),
            r#"{"Attach":[false,true,true],"Binds":["data:/d:ro"],"Tmpfs":{"/t":"size=1m"},"SecurityOpt":["label=disable"],"IpcMode":"shareable"}"#
        );
    }
}
