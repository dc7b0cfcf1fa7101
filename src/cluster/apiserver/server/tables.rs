//! Builds `Table` responses in the requested API version, honouring `includeObject`.

use serde_json::{Value, json};

use crate::scale::SCALE;
use crate::server::response;
use crate::server::state::Call;
use crate::table;
use orc_kube::Object;
use orc_kube::kind::ObjectKind;
use orc_kube::kinds::POD;

/// The table for a `get` response or a watch event.
pub(super) fn single_row_table(
    call: &Call,
    kind: &'static ObjectKind,
    version: &str,
    object: &Object,
) -> Vec<u8> {
    let metadata = json!({ "resourceVersion": object.resource_version() });
    let rows = std::iter::once(row(call, kind, object));
    response::list(&head(call, kind, version, &metadata), "rows", rows)
}

/// A table without its rows.
pub(super) fn head(
    call: &Call,
    kind: &'static ObjectKind,
    version: &str,
    metadata: &Value,
) -> Value {
    let is_scale = call.resource.subresource == "scale";
    let mut table = table::head(if is_scale { &SCALE } else { kind }, metadata);
    if let Some(custom) = call.custom.as_ref().filter(|_| !is_scale) {
        table["columnDefinitions"] = custom.columns.definitions().into();
    }
    table["apiVersion"] = format!("meta.k8s.io/{version}").into();
    table
}

/// An object's row, serialized as JSON.
pub(super) fn row(call: &Call, kind: &'static ObjectKind, object: &Object) -> Vec<u8> {
    let summary = if call.custom.is_some() {
        object.clone()
    } else {
        object.summary()
    };
    let cells = match &call.custom {
        _ if call.resource.subresource == "scale" => table::cells(&SCALE, object, call.now),
        Some(custom) => custom.columns.cells(object, call.now),
        None => table::cells(kind, &summary, call.now),
    };
    let included = match call.query.text("includeObject") {
        "Object" => object.to_bytes(),
        "None" => b"null".to_vec(),
        _ => object.metadata(),
    };
    let conditions = match summary.text(&["status", "phase"]) {
        phase @ ("Succeeded" | "Failed") if kind == &POD => {
            format!(
                "\"conditions\":{},",
                json!([{ "type": "Completed", "status": "True", "reason": phase }])
            )
        }
        _ => String::new(),
    };
    let head = format!("{{\"cells\":{},{conditions}\"object\":", Value::from(cells));
    [head.as_bytes(), &included, b"}"].concat()
}
