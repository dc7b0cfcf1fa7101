//! `system check` for the files in the data root that the engine does not own.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_base::task::blocking;
use orc_base::{Error, Kind, Name, Result, fs};
use orc_compose::record::Record;
use orc_compose::state::labels::PROJECT;
use orc_engine::Engine;
use orc_host::Containers as _;
use orc_host::container::{Container, ContainerFilter};
use orc_host::ingress::table::KeyPair;
use orc_host::storage::{CheckFinding, CheckOutcome};
use orc_membership::Member;

const MAX_BYTES: u64 = 256 << 20;
const DAMAGED: &str = "damaged";

/// Path patterns, in which a component may contain `*`, each with the consequence of moving a damaged file
/// aside. `None` means that the file cannot be spared. The first match applies.
const FILES: [(&str, Option<&str>); 19] = [
    (
        "compose/secrets/*.json",
        Some("a rollback keeps the deployed value of that secret"),
    ),
    ("compose/handover/*.json", None),
    (
        "compose/history/*.json",
        Some("the project loses its revisions"),
    ),
    (
        "containers/*/schedule.json",
        Some("start the service again"),
    ),
    ("containers/*/volumes.json", Some(RECREATED)),
    (
        "cluster/task-logs/*.json",
        Some("the task's saved log lines are lost"),
    ),
    (
        "ingress/routes.json",
        Some("restart the daemon, and run `orc up` for each project with routes"),
    ),
    (
        "ingress/local-ca*",
        Some("restart the daemon, and trust its new CA"),
    ),
    (
        "identity-ca.pem",
        Some("restart the containers that have an identity"),
    ),
    ("ingress/account-*", Some(RECREATED)),
    ("ingress/certificate-*", Some(RECREATED)),
    ("ingress/orders-*", Some(RECREATED)),
    (
        "usage/current.json",
        Some("restart the daemon; the latest usage is lost"),
    ),
    ("images/cache.json", Some("builds start without a cache")),
    ("alerts.json", Some(RECREATED)),
    ("alerts-*", Some(RECREATED)),
    ("cluster-images.json", Some(RECREATED)),
    ("format.json", Some(RECREATED)),
    ("pulled.json", Some(RECREATED)),
];
const RECREATED: &str = "orc creates it again when it needs it";

pub(super) fn register(engine: &Arc<Engine>, member: &Arc<Member>) {
    let parts = (Arc::downgrade(engine), Arc::downgrade(member));
    engine.set_file_check(Box::new(move |repair| {
        let parts = parts.0.upgrade().zip(parts.1.upgrade());
        Box::pin(async move {
            let (engine, member) =
                parts.ok_or_else(|| Error::unavailable("the daemon is stopping"))?;
            let root = engine.dirs().data().to_owned();
            let containers = engine.list_containers(&ContainerFilter::default()).await?;
            let mut findings = blocking(move || {
                Ok(Vec::from_iter(
                    missing_routes(&root, &containers)
                        .into_iter()
                        .chain(check_files(&root, repair)),
                ))
            })
            .await?;
            findings.extend(member.check_files(repair).await);
            Ok(findings)
        })
    }));
}

/// Detects a lost routes file. The only evidence that it should exist is in the revision histories of running
/// projects.
fn missing_routes(root: &Path, containers: &[Container]) -> Option<CheckFinding> {
    let path = Some(root.join("ingress/routes.json")).filter(|path| !path.exists())?;
    let standalone = containers
        .iter()
        .filter(|container| container.spec.sandbox.is_none());
    let projects = BTreeSet::from_iter(
        standalone.filter_map(|container| container.spec.labels.get(PROJECT)?.parse::<Name>().ok()),
    );
    let project = projects.iter().find(|project| {
        let history = fs::read_json::<Record>(
            &root.join(format!("compose/history/{project}.json")),
            MAX_BYTES,
        );
        history.is_ok_and(|history| {
            history
                .revisions
                .last()
                .is_some_and(|last| last.text.contains("\n    x-orc-route:"))
        })
    })?;
    let problem = format!("it is missing, but project {project} has routes");
    Some(CheckFinding::new(
        "file",
        path.display().to_string(),
        problem,
        "run `orc up` for each project with routes",
    ))
}

/// Verifies the files of [`FILES`]. With `repair`, renames damaged files that orc can do without. Performs
/// blocking I/O.
fn check_files(root: &Path, repair: bool) -> Vec<CheckFinding> {
    let mut findings: Vec<CheckFinding> = Vec::new();
    for (pattern, consequence) in FILES {
        for path in expand(root, pattern) {
            let name = path.display().to_string();
            let error = verify(&path)
                .err()
                .filter(|error| error.kind() != Kind::NotFound);
            let Some(error) = error.filter(|_| findings.iter().all(|other| other.name != name))
            else {
                continue;
            };
            let fix = match consequence {
                Some(follow_up) => format!("restore it, or set it aside with `orc system check --repair`; then {follow_up}"),
                None => "restore it: without it, the project's services start with new anonymous volumes".to_owned(),
            };
            let mut finding = CheckFinding::new("file", name, error.to_string(), &fix);
            if let Some(follow_up) = consequence.filter(|_| repair)
                && std::fs::rename(&path, path.with_added_extension(DAMAGED)).is_ok()
            {
                finding.resolve(
                    CheckOutcome::Removed,
                    format!("renamed to *.{DAMAGED}; {follow_up}"),
                );
            }
            findings.push(finding);
        }
    }
    findings
}

fn verify(path: &Path) -> Result<()> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if name == "identity-ca.pem" {
        orc_identity::CertificateAuthority::parse(&String::from_utf8_lossy(&fs::read_limited(
            path, MAX_BYTES,
        )?))
        .map(drop)
    } else if name.starts_with("local-ca") || name.starts_with("certificate-") {
        let text = fs::read_limited(path, MAX_BYTES)?;
        orc_proxy::check_certificate(&KeyPair::from_bundle(&String::from_utf8_lossy(&text)))
    } else {
        fs::read_json::<serde::de::IgnoredAny>(path, MAX_BYTES).map(drop)
    }
}

fn expand(root: &Path, pattern: &str) -> Vec<PathBuf> {
    pattern
        .split('/')
        .fold(vec![root.to_owned()], |parents, part| {
            let Some((prefix, suffix)) = part.split_once('*') else {
                return parents
                    .iter()
                    .map(|parent| parent.join(part))
                    .filter(|path| path.exists())
                    .collect();
            };
            let entries = parents
                .iter()
                .flat_map(|parent| fs::list(parent).unwrap_or_default());
            let matches = |name: &str| {
                name.starts_with(prefix)
                    && name.ends_with(suffix)
                    && !name.starts_with('.')
                    && !name.ends_with(DAMAGED)
            };
            entries
                .filter(|path| {
                    path.file_name()
                        .is_some_and(|name| matches(&name.to_string_lossy()))
                })
                .collect()
        })
}
