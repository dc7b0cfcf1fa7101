//! The findings for each edit of a project with data.

use orc_compose::record::Revision;
use orc_host::volume::project_files::PathKind;
use serde_json::json;

use super::*;

/// The service `db` of /shop has `had` at /d. Of the paths, only those of `filled` exist.
fn hazards(had: DataSource, node: &str, service: &str, mount: &str, filled: &str) -> Vec<Hazard> {
    let text = format!(
        "{{services: {{{service}: {{image: a, volumes: ['{mount}']}}}}, volumes: {{v: {{}}, w: {{}}}}}}"
    );
    let revision = json!({ "number": 1, "time": orc_base::Time::EPOCH, "by": "", "working_dir": "/shop", "files": [], "text": text, "services": {} });
    let project = &serde_json::from_value::<Revision>(revision)
        .unwrap()
        .definition("shop")
        .unwrap();
    let data = &Inventory {
        mounts: vec![DataMount {
            service: "db".into(),
            target: "/d".into(),
            project_path: (had == DataSource::Path("/shop/data".into())).then(|| "./data".into()),
            source: had,
            subpath: None,
            nodes: [node.to_owned()].into(),
            home: None,
            is_stranded: false,
            is_anonymous: false,
        }],
        existing: ["db".to_owned()].into(),
        ..Inventory::default()
    };
    let (up, observed, mut facts) = (
        &Up::default(),
        &Observed::default(),
        Facts {
            is_on_host: true,
            ..Facts::default()
        },
    );
    loop {
        let findings = Case {
            project,
            up,
            data,
            observed,
            facts: &facts,
        }
        .decide()
        .unwrap();
        let Some(question) = facts.open.take().pop_first() else {
            return findings.iter().map(|finding| finding.hazard).collect();
        };
        let is_filled = matches!(&question, Question::Path(_, path) if path == Path::new(filled));
        let kind = if is_filled {
            PathKind::Directory
        } else {
            PathKind::Missing
        };
        facts.paths.insert(
            question.clone(),
            Some(PathState {
                kind,
                ..PathState::default()
            }),
        );
        facts.flags.insert(question, false);
    }
}

#[test]
fn every_edit_that_loses_sight_of_data_is_found() {
    use Hazard::{LeftBehind, OutOfReach, Renamed};
    let (volume, path) = (
        || DataSource::Volume("shop_v".into()),
        |path: &str| DataSource::Path(path.into()),
    );
    for (had, node, service, mount, filled, expected) in [
        (volume(), "", "db", "v:/d", "", &[][..]),
        (volume(), "", "db", "w:/d", "", &[LeftBehind]),
        (volume(), "", "db", "v:/e", "", &[LeftBehind]),
        (volume(), "", "pg", "v:/d", "", &[]),
        (volume(), "", "pg", "w:/e", "", &[Renamed]),
        (path("/pg"), "", "db", "/pg:/d", "/pg", &[]),
        (path("/pg"), "", "db", "/pg:/d", "", &[LeftBehind]),
        (path("/pg"), "", "db", "/new:/d", "/pg", &[LeftBehind]),
        (path("/pg"), "", "db", "/new:/d", "", &[]),
        (path("/pg"), "n2", "db", "/pg:/d", "/pg", &[OutOfReach]),
        (
            path("/shop/data"),
            "",
            "db",
            "./other:/d",
            "/shop/data",
            &[OutOfReach],
        ),
    ] {
        assert_eq!(
            hazards(had.clone(), node, service, mount, filled),
            expected,
            "{had} to {service} {mount}"
        );
    }
}
