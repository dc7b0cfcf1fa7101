//! Reads a pod's ConfigMaps and Secrets. Each is fetched by name, because a node is not authorized to read
//! any others.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures_util::future::try_join_all;
use orc_base::{Context, Error, Result};
use orc_kube::kinds::{CONFIG_MAP, SECRET};
use orc_kube::{Object, Objects, Reason, Target};
use serde_json::Value;

use crate::translate::inputs::{SourceData, SourceKind, Sources};

/// A missing object is `None` in the result, not an error.
pub(crate) async fn read(
    objects: &dyn Objects,
    namespace: &str,
    names: BTreeSet<(SourceKind, String)>,
) -> Result<Sources> {
    let reads = names.into_iter().map(|(source_kind, name)| async move {
        let data = read_one(objects, namespace, source_kind, &name).await?;
        Ok::<_, Error>(((source_kind, name), data))
    });
    Ok(try_join_all(reads).await?.into_iter().collect())
}

pub(crate) async fn read_one(
    objects: &dyn Objects,
    namespace: &str,
    source_kind: SourceKind,
    name: &str,
) -> Result<Option<SourceData>> {
    let kind = match source_kind {
        SourceKind::ConfigMap => &CONFIG_MAP,
        SourceKind::Secret => &SECRET,
    };
    match objects.get(&Target::new(kind, namespace, name), "").await {
        Ok(object) => decode_data(&object).map(Some),
        Err(status) if status.reason() == Reason::NotFound => Ok(None),
        Err(status) => Err(status).context(|| format!("read {} {name:?}", source_kind.name())),
    }
}

/// One of a pod's `imagePullSecrets`: a Secret of its namespace, or else the stored login of a service.
pub(crate) async fn read_pull_secret(
    objects: &dyn Objects,
    namespace: &str,
    name: &str,
) -> Result<Option<SourceData>> {
    let own = read_one(objects, namespace, SourceKind::Secret, name).await?;
    match orc_swarm::registry::stored(namespace, name) {
        Some(login) if own.is_none() => {
            read_one(objects, &login.namespace, SourceKind::Secret, &login.name).await
        }
        _ => Ok(own),
    }
}

fn decode_data(object: &Object) -> Result<SourceData> {
    let is_secret = object.kind() == "Secret";
    let strings = |field: &str| -> BTreeMap<String, String> {
        let strings = object.at(&[field]).and_then(Value::as_object);
        let strings = strings.into_iter().flatten();
        strings
            .filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())))
            .collect()
    };
    let base64_field = if is_secret { "data" } else { "binaryData" };
    let mut entries = BTreeMap::new();
    for (key, text) in strings(base64_field) {
        let bytes = BASE64_STANDARD.decode(&text);
        let bytes =
            bytes.map_err(|_| Error::invalid(format!("{object}: {key} is not valid base64")))?;
        entries.insert(key, bytes);
    }
    let mut binary_keys = BTreeSet::new();
    if !is_secret {
        binary_keys.extend(entries.keys().cloned());
        let plain = strings("data").into_iter();
        entries.extend(plain.map(|(key, text)| (key, text.into_bytes())));
    }
    Ok(SourceData {
        entries,
        binary_keys,
    })
}
