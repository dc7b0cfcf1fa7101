//! Volume controller tests.

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use orc_reconcile::cache::Cache;
use orc_reconcile::informer;
use orc_reconcile::reference::Kind;
use orc_reconcile::volume::inventory::ANNOTATION;
use orc_reconcile::volume::restore::CONFLICTS;
use serde_json::json;

use super::{now, reference};
use crate::control::Controller;
use crate::control::volume::VolumeController;

/// After a restore, `pvc-1` was on both n1 and n2, and a pod from the backup waits on n1.
#[test]
fn conflict_persists_until_pod_leaves_removed_copy() {
    let stored = include_str!("../../../../tests/fixtures/optional-members/restored-volume.json");
    let mut volume = stored.parse::<serde_json::Value>().unwrap()["volume"].take();
    volume["spec"]["claimRef"] = json!({ "namespace": "default", "name": "data" });
    let claim = json!({
        "metadata": { "namespace": "default", "name": "data", "uid": "claim" },
        "spec": { "volumeName": "pvc-1" },
    });
    let pod = json!({
        "metadata": { "namespace": "default", "name": "db", "uid": "pod" },
        "spec": {
            "nodeName": "n1",
            "containers": [],
            "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": "data" } }],
        },
    });
    let (with, without) = (r#"{"volumes":{"pvc-1":""}}"#, r#"{"volumes":{}}"#);
    for (on_n1, on_n2, has_pod, is_cleared) in [
        (with, with, true, false),
        (without, with, true, false),
        (without, with, false, true),
        (with, without, true, true),
    ] {
        let mut cache = Cache::new(informer::kinds());
        let n1 = json!({ ANNOTATION: on_n1, CONFLICTS: r#"{"pvc-1":"n2"}"# });
        let n2 = json!({ ANNOTATION: on_n2, "orc.dev/kept": "true" });
        for (name, annotations) in [("n1", n1), ("n2", n2)] {
            let metadata =
                json!({ "name": name, "uid": format!("uid-{name}"), "annotations": annotations });
            let node = json!({ "metadata": metadata });
            cache.set(Kind::of::<Node>(), &node).unwrap();
        }
        cache.set(Kind::of::<PersistentVolume>(), &volume).unwrap();
        cache
            .set(Kind::of::<PersistentVolumeClaim>(), &claim)
            .unwrap();
        if has_pod {
            cache.set(Kind::of::<Pod>(), &pod).unwrap();
        }
        let decision = VolumeController.decide(&cache, &reference("node n1"), now());
        let mut operations = decision.operations.iter().map(ToString::to_string);
        assert_eq!(
            operations.any(|text| text.contains("volume-conflicts")),
            is_cleared,
            "{on_n1} {on_n2} {has_pod}"
        );
    }
}
