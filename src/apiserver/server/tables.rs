//! Tables in the version and with the objects the client asked for.

use serde_json::{Value, json};

use crate::server::state::Call;
use crate::table::{self, Include};
use orc_kube::Object;
use orc_kube::kind::ObjectKind;

/// The table of one object, as in an answer to `get` or an event of a watch.
pub(super) fn of_one(
    call: &Call,
    kind: &'static ObjectKind,
    version: &str,
    object: &Object,
) -> Value {
    let about = json!({ "resourceVersion": object.resource_version() });
    let mut table = head(call, kind, version, &about);
    table["rows"] = json!([row(call, kind, object)]);
    table
}

/// The table of a list, without its rows.
pub(super) fn head(call: &Call, kind: &'static ObjectKind, version: &str, about: &Value) -> Value {
    let mut table = table::head(kind, about);
    if let Some(custom) = &call.custom {
        table["columnDefinitions"] = custom.columns.definitions().into();
    }
    table["apiVersion"] = format!("meta.k8s.io/{version}").into();
    table
}

/// An object's row.
pub(super) fn row(call: &Call, kind: &'static ObjectKind, object: &Object) -> Value {
    let include = match call.query.text("includeObject") {
        "Object" => Include::Object,
        "None" => Include::None,
        _ => Include::Metadata,
    };
    let mut row = table::row(kind, object, include, call.now);
    if let Some(custom) = &call.custom {
        row["cells"] = custom.columns.cells(object, call.now).into();
    }
    row
}
