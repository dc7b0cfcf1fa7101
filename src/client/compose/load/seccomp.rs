//! Reads the seccomp profiles that services reference with `security_opt: [seccomp=profile.json]`.
//!
//! As in docker compose, the path is relative to the project directory and the content is passed to the
//! engine uninterpreted. A missing file is reported when the service is created.

use std::path::Path;

use orc_base::{Error, Result};

use crate::load::files::{Files, join};
use crate::model::service::Service;
use crate::model::{Finding, Project, Severity, Subject};

/// Reads the profiles of all services.
pub(crate) fn read_profiles(project: &mut Project, files: &dyn Files) {
    let directory = project.working_dir.clone();
    let services = project.services.iter_mut().chain(&mut project.disabled);
    for (name, service) in services {
        let Some(path) = profile_path(service) else {
            continue;
        };
        let path = join(&directory, path);
        match read_profile(files, &path) {
            Ok(text) => service.seccomp_profile = Some(text),
            Err(error) => project.findings.push(Finding {
                subject: Subject::Service(name.clone()),
                text: format!("services.{name}.security_opt: seccomp profile: {error}"),
                severity: Severity::Missing,
                standalone_only: false,
            }),
        }
    }
}

/// Returns the profile path of a service. The last `seccomp` option wins.
pub fn profile_path(service: &Service) -> Option<&str> {
    let options = service.security_opt.iter().rev();
    let mut profiles = options.filter_map(|option| {
        let path = option.strip_prefix("seccomp")?;
        path.strip_prefix(['=', ':'])
    });
    let last = profiles.next()?;
    (!matches!(last, "unconfined" | "builtin" | "")).then_some(last)
}

fn read_profile(files: &dyn Files, path: &Path) -> Result<String> {
    let text = files.read(path)?;
    match text.trim_start().starts_with('{') {
        true => Ok(text),
        false => Err(Error::invalid(format!(
            "{} is not a JSON object",
            path.display()
        ))),
    }
}
