//! Checks that a service's objects are identical to those that release 0.2.0 created. Any difference would
//! replace its tasks on upgrade.

use k8s_openapi::api::core::v1::Pod;
use orc_base::Time;
use orc_host::swarm::{ServiceSpec, SourceKind};
use orc_kube::Object;
use orc_swarm::extras::Extras;
use orc_swarm::identity::Identity;
use orc_swarm::keys::{APPLIED, EXTRAS, RELOCATING};
use orc_swarm::lower::{check::check, lower, placement};
use orc_swarm::references::{Network, References, SourceObject};
use orc_swarm_api::applied::Applied;

const RELEASED: &str = include_str!("../../fixtures/pods-0.2.0/applied.jsonl");
const COMPOSE_EXTRAS: &str = include_str!("../../fixtures/optional-members/extras.json");

fn assert_round_trip(extras: &str) {
    let typed: Extras = serde_json::from_str(extras).unwrap();
    assert_eq!(typed.to_annotation().unwrap(), extras);
}

#[test]
fn services_lower_to_the_released_objects() {
    let mut references = References::default();
    for (kind, name) in [(SourceKind::Secret, "key"), (SourceKind::Config, "conf")] {
        let source = SourceObject {
            namespace: "shop".into(),
            name: name.into(),
            keys: vec![format!("shop_{name}")],
            is_template: false,
        };
        references
            .sources
            .insert((kind, format!("shop_{name}")), source);
    }
    assert_eq!(RELEASED.lines().count(), 6);
    for line in RELEASED.lines() {
        let mut deployment = Object::new("apps/v1", "Deployment", "shop", "any");
        deployment.set(&["metadata", "annotations", APPLIED], line);
        let Applied {
            spec, objects, at, ..
        } = Applied::from_annotation(&deployment, APPLIED)
            .unwrap()
            .unwrap();
        for endpoint in &spec.task.container.networks {
            let network = Network {
                name: "shop_default".into(),
                internal: false,
                path_mtu: None,
            };
            references
                .networks
                .insert(endpoint.network.clone(), network);
        }
        let workload = Object::from_value(objects[0].clone()).unwrap();
        let lowered = lower(&spec, &Identity::from_workload(&workload), &references).unwrap();
        assert_eq!(
            Applied::new(0, at, &spec, &lowered.objects).objects,
            objects
        );
        assert_round_trip(workload.text(&["spec", "template", "metadata", "annotations", EXTRAS]));
        check(&spec, &[]).unwrap();
    }
}

#[test]
fn compose_extras_format_is_stable() {
    assert_round_trip(COMPOSE_EXTRAS.trim_end());
}

#[test]
fn relocating_pod_keeps_its_annotation() {
    let pod: Pod = serde_json::from_str(include_str!(
        "../../fixtures/optional-members/relocating-pod.json"
    ))
    .unwrap();
    assert!(orc_reconcile::pods::is_relocating(&pod));
    let since = &pod.metadata.annotations.unwrap()[RELOCATING.name];
    assert_eq!(since.parse::<Time>().unwrap().to_string(), *since);
}

#[test]
fn stored_platforms_become_node_affinity() {
    let stored = include_str!("../../fixtures/optional-members/platforms.json");
    let spec: ServiceSpec = serde_json::from_str(stored).unwrap();
    let affinity = placement::affinity(&spec.task, &Default::default()).unwrap();
    let required = &serde_json::to_value(affinity).unwrap()["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    assert_eq!(
        required["nodeSelectorTerms"][0]["matchExpressions"],
        serde_json::json!([
            { "key": "kubernetes.io/os", "operator": "In", "values": ["linux"] },
            { "key": "kubernetes.io/arch", "operator": "In", "values": ["arm64", "s390x"] },
        ])
    );
}

#[test]
fn moved_file_label_is_read() {
    let stored = include_str!("../../fixtures/optional-members/moved-file-labels.json");
    let labels = serde_json::from_str(stored).unwrap();
    assert_eq!(
        orc_host::volume::project_files::replaced_file(&labels),
        Some(("3f9c2a71b0de", "/srv/shop/a:b.sh"))
    );
}
