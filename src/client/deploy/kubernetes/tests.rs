//! Golden tests for the Kubernetes export: the objects that each Compose attribute produces, and the warnings
//! for the rest.
//!
//! A case in `testdata/manifests.txt` is a title after `===`, a Compose file, and after `>>>` the expected
//! output: warnings, then objects. The parts common to all cases (the Namespace object, and each object's
//! namespace and labels) appear only in the first case. `BLESS=1` rewrites the file; review the diff.

use std::path::{Path, PathBuf};

use orc_compose::load::{LoadOptions, load};
use orc_compose::model::Project;
use orc_compose::output::render::document;
use orc_compose::stack::contents::read_sources;
use serde_json::Value;

use crate::kubernetes::bundle::lower;

fn golden_path() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("kubernetes/testdata/manifests.txt")
}

fn project(text: &str) -> Project {
    let variables = [("TOKEN".to_owned(), "s3cret".to_owned())];
    let options = LoadOptions {
        files: vec!["-".into()],
        stdin: Some(text.to_owned()),
        project_directory: Some("/srv/demo".into()),
        working_dir: "/".into(),
        environment: variables.into(),
        ..LoadOptions::default()
    };
    load(&options).unwrap().project
}

/// Renders an object. Unless `is_full` is set, its namespace and labels are omitted.
fn render(mut json: Value, is_full: bool) -> String {
    if let Some(metadata) = json["metadata"].as_object_mut().filter(|_| !is_full) {
        metadata.remove("namespace");
        metadata.remove("labels");
    }
    document(&json).unwrap()
}

fn convert(text: &str, is_full: bool) -> String {
    let project = project(text);
    let bundle = match read_sources(&project).and_then(|contents| lower(&project, &contents)) {
        Ok(bundle) => bundle,
        Err(error) => return format!("error: {error}\n"),
    };
    let warnings = bundle.warnings.iter();
    let warnings: String = warnings.map(|text| format!("warning: {text}\n")).collect();
    let objects = bundle.objects.into_iter();
    let objects: Vec<String> = objects
        .filter(|(_, object)| is_full || object["kind"] != "Namespace")
        .map(|(stem, object)| format!("--- {stem}\n{}", render(object, is_full)))
        .collect();
    warnings + &objects.concat()
}

#[test]
fn output_matches_golden_file() {
    let text = std::fs::read_to_string(golden_path()).unwrap();
    let mut blessed = Vec::new();
    let mut mismatches = Vec::new();
    for (index, case) in text.split("=== ").skip(1).enumerate() {
        let (head, expected) = case.split_once(">>>\n").unwrap_or((case, ""));
        let (title, compose) = head.split_once('\n').unwrap();
        let compose = format!("name: demo\n{compose}");
        let found = convert(&compose, index == 0);
        if found.trim() != expected.trim() {
            mismatches.push(format!("{title}\n{found}"));
        }
        blessed.push(format!("=== {}\n>>>\n{found}", head.trim_end()));
    }
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(golden_path(), blessed.join("\n")).unwrap();
    } else {
        assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    }
}

/// Asserts that an object round-trips through the `k8s_openapi` types, so it has only valid fields and
/// values.
fn assert_round_trips(json: &Value) {
    use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
    use k8s_openapi::api::batch::v1::Job;
    use k8s_openapi::api::core::v1;
    use k8s_openapi::api::networking::v1::NetworkPolicy;

    fn round_trip<T: serde::de::DeserializeOwned + serde::Serialize>(json: &Value) -> Value {
        let typed: T = serde_json::from_value(json.clone())
            .unwrap_or_else(|error| panic!("{error}: {json:#}"));
        serde_json::to_value(typed).unwrap()
    }
    let read = match json["kind"].as_str().unwrap() {
        "ConfigMap" => round_trip::<v1::ConfigMap>,
        "DaemonSet" => round_trip::<DaemonSet>,
        "Deployment" => round_trip::<Deployment>,
        "Job" => round_trip::<Job>,
        "Namespace" => round_trip::<v1::Namespace>,
        "NetworkPolicy" => round_trip::<NetworkPolicy>,
        "PersistentVolumeClaim" => round_trip::<v1::PersistentVolumeClaim>,
        "Secret" => round_trip::<v1::Secret>,
        "Service" => round_trip::<v1::Service>,
        kind => panic!("unexpected kind {kind}"),
    };
    assert_eq!(read(json), *json);
}

#[test]
fn every_object_matches_the_kubernetes_schema() {
    let text = std::fs::read_to_string(golden_path()).unwrap();
    let mut count = 0;
    for case in text.split("=== ").skip(1) {
        let (head, _) = case.split_once(">>>\n").unwrap();
        let (_, compose) = head.split_once('\n').unwrap();
        let project = project(&format!("name: demo\n{compose}"));
        let bundle = lower(&project, &read_sources(&project).unwrap()).unwrap();
        bundle
            .objects
            .iter()
            .for_each(|(_, object)| assert_round_trips(object));
        count += bundle.objects.len();
    }
    assert!(count > 50, "{count}");
}

#[test]
fn warns_about_every_unsupported_key() {
    for (key, value) in [
        ("annotations", "{a: b}"),
        ("blkio_config", "{weight: 10}"),
        ("cgroup", "host"),
        ("cgroup_parent", "a"),
        ("cpu_count", "1"),
        ("cpu_percent", "1"),
        ("cpu_period", "100000"),
        ("cpu_quota", "1000"),
        ("cpu_rt_period", "1000"),
        ("cpu_rt_runtime", "100"),
        ("cpu_shares", "2"),
        ("cpuset", "'0'"),
        ("credential_spec", "{file: a}"),
        ("device_cgroup_rules", "['c 1:3 r']"),
        ("devices", "[/dev/fuse]"),
        ("domainname", "example.org"),
        ("gpus", "all"),
        ("ipc", "'container:a'"),
        ("isolation", "hyperv"),
        ("logging", "{driver: none}"),
        ("mac_address", "'02:00:00:00:00:01'"),
        ("mem_swappiness", "1"),
        ("memswap_limit", "-1"),
        ("network_mode", "none"),
        ("network_mode", "'container:a'"),
        ("oom_kill_disable", "true"),
        ("oom_score_adj", "1"),
        ("pids_limit", "9"),
        ("runtime", "nvidia"),
        ("stop_signal", "SIGINT"),
        ("storage_opt", "{size: 1G}"),
        ("ulimits", "{nofile: 9}"),
        ("use_api_socket", "true"),
        ("userns_mode", "keep-id"),
        ("uts", "host"),
        ("volumes_from", "['container:a']"),
    ] {
        let found = convert(
            &format!("name: demo\nservices: {{a: {{image: x, {key}: {value}}}}}"),
            false,
        );
        let warning = format!("services.a.{key}: ");
        assert!(
            found.contains(&warning) && found.contains("--- a-deployment"),
            "{key}: {found}"
        );
    }
}

#[test]
fn rejects_collision_with_generated_name() {
    let text =
        "name: demo\nservices:\n  web: {image: x, ports: ['80:80']}\n  web-published: {image: x}\n";
    assert_eq!(
        convert(text, false),
        "error: two objects would both become Service web-published in Kubernetes: rename one\n"
    );
}

#[test]
fn rejects_names_that_normalize_equally() {
    let text = "name: demo\nservices:\n  a_b: {image: x}\n  a.b: {image: x}\n";
    assert_eq!(
        convert(text, false),
        "error: services a.b and a_b would both be named a-b in Kubernetes: rename one\n"
    );
}

#[test]
fn quotes_ambiguous_yaml_strings() {
    // kubectl reads YAML 1.1.
    for text in [
        "yes",
        "No",
        "on",
        "OFF",
        "y",
        "N",
        "true",
        "null",
        "~",
        "",
        "0644",
        "0o17",
        "0x1f",
        "1e3",
        "1.5",
        ".5",
        "12:30:00",
        "190:20:30",
        "2001-01-01",
        "1_000",
        "=",
        "<<",
        "- a",
        "a: b",
        "a #b",
        "@a",
        "`a`",
        "%a",
        "!a",
        "&a",
        "*a",
        "| a",
        "> a",
        "? a",
        "{a",
        "[a",
        "'",
        "\"",
        " a ",
        "#",
        ".inf",
        ".NaN",
        "+1",
        "-0",
        "0b11",
    ] {
        let yaml = document(&serde_json::json!({"a": text})).unwrap();
        let value = yaml.strip_prefix("a: ").unwrap_or_default();
        assert!(value.starts_with(['"', '\'']), "{text}: {yaml}");
    }
}
