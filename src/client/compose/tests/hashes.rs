//! Objects that orc 0.1.0 labelled with its own config hash stay, until their configuration changes.

use std::sync::Arc;

use orc_base::clock::FakeClock;
use orc_host::fake::FakeHost;
use orc_host::image::ImageConfig;

use super::support::{plan_and_apply, plan_of, project, up};
use crate::plan::Action;

const FILE: &str = include_str!("../testdata/hashes.yaml");

/// The hashes that orc 0.1.0 writes for that file, in order of service name.
const SERVICES: [&str; 7] = [
    "95ff8e458d3591a6694e49545b14d14c3bad44ea613409b37d5ed6b567847073",
    "3d67682abebb86c070dc9fcea5f947f89bd4a080bcab7340617f02b1b09feb2a",
    "06a4d202ca81f90bbaa1eb0a60e9fe236c338dd38742f02cc85f6d4f66208529",
    "3c4264af39c47f31683768905824064e80ab5c6e44eaaf3ad3b20e13b9b16371",
    "5acb619b2f273c220f2cbf7c5dae703df12c29470eefe959cd4f5a756aad6a94",
    "409e1a326b7e9c5c3de5e9c9f6eb9502fd3400aa86d9e74589d7d1de311c77d2",
    "6bd664770c2e66ff22cee66ec798a218f704f7f1eb027bd0c467db0f9939a3d2",
];
const NETWORK: &str = "9233c9210449f8a494f89ea29e14489610bbb8c740b68ce5e474fe6816a5a9ca";
const VOLUME: &str = "5626e9a8473ba6837c5a8156637b7f800fd563bf982465854c5f45bfd928be6e";

async fn host_with_old_labels() -> FakeHost {
    let mut old = project(FILE);
    for (service, hash) in old.services.values_mut().zip(SERVICES) {
        service.hash = hash.into();
        service.shared_config = None;
    }
    old.networks.get_mut("default").unwrap().hash = NETWORK.into();
    old.volumes.get_mut("data").unwrap().hash = VOLUME.into();
    let host = FakeHost::new(Arc::new(FakeClock::default()));
    let config = ImageConfig {
        command: Some(vec!["sleep".into(), "1".into()]),
        ..ImageConfig::default()
    };
    host.add_image("busybox", config);
    plan_and_apply(&host, &old, &up()).await.unwrap();
    host
}

#[tokio::test]
async fn unchanged_project_is_not_recreated() {
    let host = host_with_old_labels().await;
    let plan = plan_of(&host, &project(FILE), &up()).await.unwrap();
    assert!(plan.operations().is_empty(), "{plan}");
    let mentions_volume = |warning: &String| warning.contains("demo_data");
    assert!(!plan.warnings.iter().any(mentions_volume), "{plan:?}");
}

#[tokio::test]
async fn a_changed_service_is_recreated() {
    let host = host_with_old_labels().await;
    for (old, new, expected) in [
        ("/srv/a/", "/srv/x/", &["bind", "sidecar"][..]),
        ("z=10.0.0.2", "z=10.0.0.3", &["hosts", "sidecar"]),
        ("core: 0", "core: 1", &["limits"]),
        ("[s]", "[{source: s, target: /s}]", &["secret"]),
        ("service:hosts", "service:limits", &["sidecar"]),
        ("data:/data:z", "data:/data:ro", &["volume"]),
    ] {
        let changed = project(&FILE.replace(old, new));
        let plan = plan_of(&host, &changed, &up()).await.unwrap();
        let creates = plan.operations().iter();
        let creates = creates.filter(|step| matches!(step.action, Action::CreateContainer { .. }));
        let recreated: Vec<_> = creates.filter_map(|step| step.service.as_deref()).collect();
        assert_eq!(recreated, expected, "{new}");
    }
}
