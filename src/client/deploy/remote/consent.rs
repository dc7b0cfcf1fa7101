//! Asks the user to confirm the host access that a remote project requests.
//!
//! In Docker Compose's trust model, the author of a file has all the privileges of the user who runs it. The
//! requested access is therefore listed, and nothing is created until the user confirms at a prompt or with
//! `-y`. Consent is stored for the same source versions and requests, so that `scale` or `run` do not ask
//! again.

use orc_base::fs::{Durability, write_atomic};
use orc_base::{Error, Result};
use orc_compose::model::{Project, RemoteInfo};
use orc_notation::digest::Digest;
use orc_terminal::prompt;
use orc_terminal::{escape, out, terminal};

use crate::remote::endpoint::Endpoint;

/// Returns `Ok` if the project may be created. `yes` confirms without a prompt.
pub async fn confirm(endpoint: &impl Endpoint, project: &Project, yes: bool) -> Result<()> {
    let remote = &project.remote;
    if remote.sources.is_empty() {
        return Ok(());
    }
    out::note(&format!(
        "The remote files of project {} are stored in {}",
        project.name,
        escape::line(&project.working_dir.display().to_string())
    ));
    if remote.access_requests.is_empty() {
        return Ok(());
    }
    let cache = endpoint.cache()?;
    let marker = cache.consent_path(&fingerprint(remote));
    if marker.is_file() {
        return Ok(());
    }
    let description = describe(remote);
    if yes {
        out::note(&description);
    } else if !terminal::stdin_is_terminal() {
        return Err(Error::denied(format!(
            "{description}\nto allow this, confirm with `up -y` or `create -y`"
        )));
    } else if !prompt::confirm_async(description.clone()).await? {
        return Err(Error::denied("not confirmed: nothing was created"));
    }
    write_atomic(&marker, description.as_bytes(), Durability::Process)
}

/// Rejects a remote project that names host executables, unless consent is stored. Merely observing such a
/// project runs them.
pub fn check_programs(endpoint: &impl Endpoint, project: &Project) -> Result<()> {
    let remote = &project.remote;
    if remote.programs.is_empty() {
        return Ok(());
    }
    let marker = endpoint.cache()?.consent_path(&fingerprint(remote));
    match marker.is_file() {
        true => Ok(()),
        false => Err(Error::denied(format!(
            "{}\nto allow this, confirm with `up -y` or `create -y`",
            describe(remote)
        ))),
    }
}

/// Each phrase of a request, paired with its wording in release 0.1.0. Stored consents are named by a hash of
/// the old wording.
const LEGACY_WORDING: [(&str, &str); 7] = [
    ("full access to the host (", "all of this machine ("),
    (
        "runs a program on the host (",
        "a program of this machine (",
    ),
    (", which is outside the project", ", which is another's"),
    (
        ", which may belong to another project",
        ", which may be another's",
    ),
    (
        " on the host, mounted read-write at ",
        " of this machine, to be read and written at ",
    ),
    (
        " on the host, mounted read-only at ",
        " of this machine, to be read at ",
    ),
    (" more requests", " things more"),
];

/// Identifies a set of source versions and requests.
fn fingerprint(remote: &RemoteInfo) -> String {
    let mut all = [remote.sources.as_slice(), &remote.access_requests]
        .concat()
        .join("\0");
    for (shown, stored) in LEGACY_WORDING {
        all = all.replace(shown, stored);
    }
    let digest = Digest::of(all.as_bytes());
    digest.as_str().replace(':', "-")
}

fn describe(remote: &RemoteInfo) -> String {
    let lines = |texts: &[String]| -> String {
        let line = |text: &String| format!("\n  {}", escape::line(text));
        texts.iter().map(line).collect()
    };
    format!(
        "These files are remote:{}\nThey request access that you should give only to files you trust:{}",
        lines(&remote.sources),
        lines(&remote.access_requests)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprint_covers_versions_and_requests() {
        let remote = |source: &str, request: &str| RemoteInfo {
            is_cached: true,
            sources: vec![source.into()],
            access_requests: vec![request.into()],
            programs: Vec::new(),
        };
        let one = fingerprint(&remote("oci://x (1)", "a"));
        assert_eq!(one, fingerprint(&remote("oci://x (1)", "a")));
        assert_ne!(one, fingerprint(&remote("oci://x (2)", "a")));
        assert_ne!(one, fingerprint(&remote("oci://x (1)", "b")));
        // The SHA-256 of the text that release 0.1.0 showed for this request.
        assert_eq!(
            fingerprint(&remote(
                "oci://x (1)",
                "service a: full access to the host (`privileged`)"
            )),
            "sha256-781c90eba94fdf9f00e23c0ce0beb117f16e79f65e20d8c61f20a863ecaa29e2"
        );
        let description = describe(&remote(
            "oci://x (1)",
            "service a: /\u{1b}[2J of this machine",
        ));
        assert!(!description.contains('\u{1b}'), "{description}");
        assert_eq!(description.lines().count(), 4, "{description}");
    }
}
