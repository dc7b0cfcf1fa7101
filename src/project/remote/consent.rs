//! Asks whether a project from elsewhere may have what it wishes of this machine.
//!
//! Docker compose's trust model makes whoever wrote a file as mighty as whoever runs it. So what such
//! files would get is told (`orc_compose::model::Foreign`), and nothing is made until somebody agrees: by
//! an answer, or by `-y`. The answer holds for the same versions and the same wishes, so that `scale` or
//! `run` do not ask again.

use orc_base::fs::{Durability, write_atomic};
use orc_base::{Error, Result};
use orc_compose::model::{Foreign, Project};
use orc_spec::digest::Digest;
use orc_ui::prompt;
use orc_ui::{escape, out, terminal};

use crate::remote::endpoint::Endpoint;

/// Comes back when the project may be made. `yes` is the answer beforehand.
pub async fn ask(place: &impl Endpoint, project: &Project, yes: bool) -> Result<()> {
    let foreign = &project.foreign;
    if foreign.sources.is_empty() {
        return Ok(());
    }
    out::note(&format!(
        "The remote files of project {} are stored in {}",
        project.name,
        escape::line(&project.working_dir.display().to_string())
    ));
    if foreign.wishes.is_empty() {
        return Ok(());
    }
    let cache = place.cache()?;
    let given = cache.consent(&fingerprint(foreign));
    if given.is_file() {
        return Ok(());
    }
    let told = told(foreign);
    if yes {
        out::note(&told);
    } else if !terminal::stdin_is_terminal() {
        return Err(Error::denied(format!(
            "{told}\nto allow this, confirm with `up -y` or `create -y`"
        )));
    } else if !prompt::ask(told.clone()).await? {
        return Err(Error::denied("not confirmed: nothing was created"));
    }
    write_atomic(&given, told.as_bytes(), Durability::Process)
}

/// Refuses a project from elsewhere that names programs of this machine, unless somebody has agreed: who
/// looks at such a project runs them.
pub fn refuse_programs(place: &impl Endpoint, project: &Project) -> Result<()> {
    let foreign = &project.foreign;
    if foreign.programs.is_empty() {
        return Ok(());
    }
    let given = place.cache()?.consent(&fingerprint(foreign));
    match given.is_file() {
        true => Ok(()),
        false => Err(Error::denied(format!(
            "{}\nto allow this, confirm with `up -y` or `create -y`",
            told(foreign)
        ))),
    }
}

/// Each phrase of a request, and its wording in release 0.1.0. Stored consents are named by a hash of the latter.
const STORED_WORDING: [(&str, &str); 7] = [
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

/// The same for the same versions and wishes.
fn fingerprint(foreign: &Foreign) -> String {
    let mut all = [foreign.sources.as_slice(), &foreign.wishes]
        .concat()
        .join("\0");
    for (shown, stored) in STORED_WORDING {
        all = all.replace(shown, stored);
    }
    let digest = Digest::of(all.as_bytes());
    digest.as_str().replace(':', "-")
}

fn told(foreign: &Foreign) -> String {
    let lines = |texts: &[String]| -> String {
        let line = |text: &String| format!("\n  {}", escape::line(text));
        texts.iter().map(line).collect()
    };
    format!(
        "These files come from remote sources:{}\nThey request access that you should grant only to sources you trust:{}",
        lines(&foreign.sources),
        lines(&foreign.wishes)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consent_is_for_these_versions_and_wishes() {
        let foreign = |source: &str, wish: &str| Foreign {
            sources: vec![source.into()],
            wishes: vec![wish.into()],
            programs: Vec::new(),
        };
        let one = fingerprint(&foreign("oci://x (1)", "a"));
        assert_eq!(one, fingerprint(&foreign("oci://x (1)", "a")));
        assert_ne!(one, fingerprint(&foreign("oci://x (2)", "a")));
        assert_ne!(one, fingerprint(&foreign("oci://x (1)", "b")));
        // The SHA-256 of the text that release 0.1.0 showed for this request.
        assert_eq!(
            fingerprint(&foreign(
                "oci://x (1)",
                "service a: full access to the host (`privileged`)"
            )),
            "sha256-781c90eba94fdf9f00e23c0ce0beb117f16e79f65e20d8c61f20a863ecaa29e2"
        );
        let told = told(&foreign(
            "oci://x (1)",
            "service a: /\u{1b}[2J of this machine",
        ));
        assert!(!told.contains('\u{1b}'), "{told}");
        assert_eq!(told.lines().count(), 4, "{told}");
    }
}
