//! Sets the AppArmor profile or SELinux label for this process's next `execve`.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;

use orc_base::{Error, Result};

use crate::spec::Isolation;

/// A security label and the procfs attribute file that it is written to.
pub(crate) struct Label {
    file: File,
    text: String,
    description: String,
}

impl Label {
    /// Opens the files in the host's procfs, where no mount of a container can redirect the write (CVE-2025-52881).
    pub(crate) fn open_all(isolation: &Isolation) -> Result<Vec<Self>> {
        let open = |file: &str, text: String, description: String| match File::options()
            .write(true)
            .open(Path::new("/proc/thread-self/attr").join(file))
        {
            Ok(file) => Ok(Self {
                file,
                text,
                description,
            }),
            Err(error) => Err(Error::unsupported(format!(
                "cannot apply the {description}: {error}"
            ))),
        };
        let apparmor = isolation.apparmor.iter().map(|name| {
            open(
                "apparmor/exec",
                format!("exec {name}"),
                format!("AppArmor profile `{name}`"),
            )
        });
        let selinux = isolation.selinux.iter();
        let selinux =
            selinux.map(|label| open("exec", label.clone(), format!("SELinux label `{label}`")));
        apparmor.chain(selinux).collect()
    }

    pub(crate) fn apply(&self) -> Result<()> {
        (&self.file)
            .write_all(self.text.as_bytes())
            .map_err(|error| {
                let reason = match error.kind() {
                    std::io::ErrorKind::NotFound => {
                        "it is not loaded: load it with `apparmor_parser -r FILE`".into()
                    }
                    std::io::ErrorKind::InvalidInput => "the host's policy does not have it".into(),
                    _ => error.to_string(),
                };
                Error::invalid(format!("cannot apply the {}: {reason}", self.description))
            })
    }
}
