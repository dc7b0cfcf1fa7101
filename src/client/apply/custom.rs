//! Finds the custom kinds that manifests can use: those defined by CRDs in the files and in the cluster.

use orc_kube::kinds::{self, CRD};
use orc_kube::{ListOptions, Object, ObjectKind, Objects, Reason, Result, Scope, custom};
use serde_json::Value;

use orc_compose::yaml::documents::Document;

fn defined_by(definition: &Object) -> Vec<&'static ObjectKind> {
    let served = custom::versions(definition.get(&["spec"]))
        .filter(|version| version.spec["served"] == true);
    served.map(|version| version.kind).collect()
}

fn objects_in(document: &Value) -> &[Value] {
    document["items"]
        .as_array()
        .map_or(std::slice::from_ref(document), Vec::as_slice)
}

/// The kinds defined by CRDs among the documents.
pub fn in_files(documents: &[Document]) -> Vec<&'static ObjectKind> {
    let mut kinds = Vec::new();
    for document in documents {
        for object in objects_in(&document.json())
            .iter()
            .filter(|object| object["kind"] == CRD.kind)
        {
            let mut definition = Object::from_value(object.clone()).unwrap_or_default();
            (CRD.set_defaults)(&mut definition);
            kinds.extend(defined_by(&definition));
        }
    }
    kinds
}

/// Whether any document uses an API group that only a CRD can add.
pub fn are_used(documents: &[Document]) -> bool {
    let is_custom = |object: &Value| {
        let group = object["apiVersion"]
            .as_str()
            .and_then(|version| version.split_once('/'))
            .unwrap_or_default()
            .0;
        group.contains('.') && !kinds::KINDS.iter().any(|kind| kind.group == group)
    };
    documents
        .iter()
        .any(|document| objects_in(&document.json()).iter().any(is_custom))
}

/// The kinds defined by the cluster's CRDs. Empty if the user may not list them.
pub async fn in_cluster(objects: &dyn Objects) -> Result<Vec<&'static ObjectKind>> {
    match objects
        .list(&Scope::all(&CRD), &ListOptions::default())
        .await
    {
        Err(status) if matches!(status.reason(), Reason::Forbidden | Reason::NotFound) => {
            Ok(Vec::new())
        }
        result => Ok(result?.items.iter().flat_map(defined_by).collect()),
    }
}
