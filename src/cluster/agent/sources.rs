//! Reads config maps and secrets, each by its name: a node may see no others.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures_util::future::try_join_all;
use orc_base::{Context, Error, Result};
use orc_kube::kinds::{CONFIG_MAP, SECRET};
use orc_kube::{Object, Objects, Reason, Target};
use serde_json::Value;

use crate::agent::lower::given::{Data, Sort, Sources};

/// Reads what is named in a namespace. What is not there is no error here.
pub(crate) async fn read(
    objects: &dyn Objects,
    namespace: &str,
    names: BTreeSet<(Sort, String)>,
) -> Result<Sources> {
    let reads = names.into_iter().map(|(sort, name)| async move {
        let data = one(objects, namespace, sort, &name).await?;
        Ok::<_, Error>(((sort, name), data))
    });
    Ok(try_join_all(reads).await?.into_iter().collect())
}

async fn one(
    objects: &dyn Objects,
    namespace: &str,
    sort: Sort,
    name: &str,
) -> Result<Option<Data>> {
    let kind = match sort {
        Sort::ConfigMap => &CONFIG_MAP,
        Sort::Secret => &SECRET,
    };
    match objects.get(&Target::new(kind, namespace, name), "").await {
        Ok(object) => data(&object).map(Some),
        Err(status) if status.reason() == Reason::NotFound => Ok(None),
        Err(status) => Err(status).context(|| format!("read {} {name:?}", sort.name())),
    }
}

fn data(object: &Object) -> Result<Data> {
    let is_secret = object.kind() == "Secret";
    let texts = |field: &str| -> BTreeMap<String, String> {
        let texts = object.at(&[field]).and_then(Value::as_object);
        let texts = texts.into_iter().flatten();
        texts
            .filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())))
            .collect()
    };
    let coded = if is_secret { "data" } else { "binaryData" };
    let mut all = BTreeMap::new();
    for (key, text) in texts(coded) {
        let bytes = BASE64_STANDARD.decode(&text);
        let bytes =
            bytes.map_err(|_| Error::invalid(format!("{object}: {key} is not valid base64")))?;
        all.insert(key, bytes);
    }
    if !is_secret {
        let plain = texts("data").into_iter();
        all.extend(plain.map(|(key, text)| (key, text.into_bytes())));
    }
    Ok(Data(all))
}
