//! The expected values are the kubelet's, and those of the section on static pods in `docs/`.

use super::*;

const WEB: &str = "apiVersion: v1
kind: Pod
metadata:
  name: web
spec:
  containers:
  - name: web
    image: nginx
";

fn parse_text(text: &str) -> Result<Object> {
    parse("node1", "web.yaml", text.as_bytes(), Time::from_secs(1000))
}

#[test]
fn a_static_pod_is_named_after_its_node_and_bound_to_it() {
    let pod = parse_text(WEB).unwrap();
    assert_eq!(pod.name(), "web-node1");
    assert_eq!(pod.text(&["metadata", "namespace"]), "default");
    assert_eq!(pod.text(&["spec", "nodeName"]), "node1");
    assert_eq!(pod.annotation("kubernetes.io/config.source"), Some("file"));
    let toleration = json!({ "operator": "Exists", "effect": "NoExecute" });
    assert!(pod.list(&["spec", "tolerations"]).contains(&toleration));
}

#[test]
fn a_manifest_must_be_a_pod_that_refers_to_no_other_object() {
    parse_text(&WEB.replace("kind: Pod", "kind: Service")).unwrap_err();
    for field in [
        "imagePullSecrets: [{name: login}]",
        "runtimeClassName: kata",
    ] {
        let error = parse_text(&format!("{WEB}  {field}\n")).unwrap_err();
        assert!(error.to_string().contains("may not refer to"), "{error}");
    }
}

#[test]
fn an_invalid_file_keeps_its_last_valid_pod_until_it_is_removed() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let count = |files: &mut BTreeMap<PathBuf, ManifestFile>| {
        let found = scan(directory, "node1", Time::from_secs(1000), files).unwrap();
        (found.pods.len(), found.errors.len())
    };
    for name in ["web.yaml", ".web.yaml", "web.yaml~"] {
        std::fs::write(directory.join(name), WEB).unwrap();
    }
    let (file, mut files) = (directory.join("web.yaml"), BTreeMap::new());
    assert_eq!(count(&mut files), (1, 0));

    std::fs::write(&file, "kind: Service").unwrap();
    assert_eq!(count(&mut files), (1, 1));
    assert_eq!(count(&mut BTreeMap::new()), (1, 1), "after a restart");

    std::fs::remove_file(&file).unwrap();
    assert_eq!(count(&mut files), (0, 0));
    assert!(!directory.join(".last-valid/web.yaml").exists());
}
