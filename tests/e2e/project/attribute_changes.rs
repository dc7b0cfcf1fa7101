//! Expands `attribute_changes.yaml` into the Compose files that `attribute_changes.txt` deploys and plans.

use std::path::Path;

use orc_kube::json::from_yaml;
use serde_json::Value;

use crate::support::cluster::Cluster;
use crate::support::lab::Lab;

pub(super) const ARROW: &str = " => ";

pub(super) fn template() -> Value {
    let path = Path::new(crate::REPOSITORY).join("tests/e2e/project/attribute_changes.yaml");
    from_yaml(&std::fs::read_to_string(path).expect("read the template"))
        .expect("parse the template")
}

/// Replaces each `OLD => NEW` with the side that `is_new` selects for its path.
fn expand(value: &Value, path: &str, is_new: &mut dyn FnMut(&str) -> bool) -> Value {
    let mut child =
        |key: &str, one| expand(one, format!("{path}.{key}").trim_start_matches('.'), is_new);
    match value {
        Value::Object(map) => map
            .iter()
            .map(|(key, one)| (key, child(key, one)))
            .collect(),
        Value::Array(list) => list
            .iter()
            .enumerate()
            .map(|(index, one)| child(&index.to_string(), one))
            .collect(),
        _ => match value.as_str().and_then(|text| text.split_once(ARROW)) {
            Some((old, new)) => from_yaml(if is_new(path) { new } else { old }).expect(path),
            None => value.clone(),
        },
    }
}

fn run(lab: &Lab, target: &str) {
    let (template, directory, mut paths) = (template(), lab.path().join("work"), Vec::new());
    std::fs::create_dir_all(&directory).expect("create the directory");
    let write = |name: &str, is_new: &mut dyn FnMut(&str) -> bool| {
        std::fs::write(
            directory.join(name),
            expand(&template, "", is_new).to_string(),
        )
        .expect("write the file");
    };
    write("old.yaml", &mut |_| false);
    write("new.yaml", &mut |path| {
        paths.push(path.to_owned());
        true
    });
    for only in paths {
        write(&format!("{only}.edit"), &mut |path| path == only);
    }
    super::run_transcript(lab, target, "attribute_changes");
}

#[test]
fn host() {
    run(&Lab::with_busybox("project"), "host");
}

#[test]
#[ignore = "slow: `make slow` runs it"]
fn cluster() {
    run(Cluster::new("project", 1, 0).host(), "cluster");
}
