//! What a pod mounts as Docker's users know it.

use orc_host::container::{Mount, Submounts};
use orc_host::swarm::SourceFile;
use orc_kube::Quantity;
use serde_json::Value;

use crate::lift::{items, text};
use crate::names::in_namespace;

/// `0444`, as Docker has it.
const MODE: u32 = 0o444;

/// Mounts, secrets and configs. What Docker has no word for is left out.
pub(super) fn mounts(
    spec: &Value,
    main: &Value,
    namespace: &str,
) -> (Vec<Mount>, Vec<SourceFile>, Vec<SourceFile>) {
    let (mut mounts, mut secrets, mut configs) = (Vec::new(), Vec::new(), Vec::new());
    for place in items(&main["volumeMounts"]) {
        let volume = items(&spec["volumes"]).find(|volume| volume["name"] == place["name"]);
        let Some(volume) = volume else { continue };
        let file = |source: &Value, name: &str| SourceFile {
            source: in_namespace(namespace, text(&source[name])),
            target: text(&place["mountPath"]).to_owned(),
            uid: 0,
            gid: 0,
            mode: mode(source),
        };
        if let Some(secret) = present(&volume["secret"]) {
            secrets.push(file(secret, "secretName"));
        } else if let Some(config) = present(&volume["configMap"]) {
            configs.push(file(config, "name"));
        } else {
            mounts.extend(mount(volume, place));
        }
    }
    (mounts, secrets, configs)
}

fn present(value: &Value) -> Option<&Value> {
    (!value.is_null()).then_some(value)
}

fn mode(source: &Value) -> u32 {
    let own = &source["items"][0]["mode"];
    let mode = own.as_u64().or_else(|| source["defaultMode"].as_u64());
    mode.and_then(|mode| u32::try_from(mode).ok())
        .unwrap_or(MODE)
}

fn mount(volume: &Value, place: &Value) -> Option<Mount> {
    let target = text(&place["mountPath"]).to_owned();
    let read_only = place["readOnly"] == true;
    let subpath = place["subPath"].as_str().map(str::to_owned);
    let named = |name: &str| Mount::Volume {
        name: name.to_owned(),
        target: target.clone(),
        read_only,
        no_copy: true,
        subpath: subpath.clone(),
        labels: Default::default(),
        driver: String::new(),
        options: Default::default(),
    };
    if let Some(path) = volume["hostPath"]["path"].as_str() {
        return Some(Mount::Bind {
            source: path.into(),
            target,
            read_only,
            propagation: match text(&place["mountPropagation"]) {
                "HostToContainer" => Some("rslave".to_owned()),
                "Bidirectional" => Some("rshared".to_owned()),
                _ => None,
            },
            create_source: volume["hostPath"]["type"] == "DirectoryOrCreate",
            submounts: Submounts::default(),
        });
    }
    if let Some(claim) = volume["persistentVolumeClaim"]["claimName"].as_str() {
        return Some(named(claim));
    }
    let directory = present(&volume["emptyDir"])?;
    if directory["medium"] != "Memory" {
        return Some(named(""));
    }
    let size = directory["sizeLimit"].as_str();
    let size: Option<Quantity> = size.and_then(|size| size.parse().ok());
    Some(Mount::Tmpfs {
        target,
        size_bytes: size.and_then(|size| u64::try_from(size.value()).ok()),
        mode: None,
        options: Vec::new(),
    })
}
