//! Wire types for secrets and configs (together, "sources"), which have the same JSON shape.

use std::collections::BTreeMap;

use crate::wire::cluster::Version;
use crate::wire::json::is_zero;

wire! {
    Source {
        #[serde(rename = "ID")]
        id: String,
        version: Version,
        created_at: String,
        updated_at: String,
        spec: SourceSpec,
    }
}

wire! {
    /// `data` is base64-encoded.
    SourceSpec {
        name: String,
        labels: BTreeMap<String, String>,
        #[serde(skip_serializing_if = "is_zero")]
        data: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        templating: Option<Driver>,
        ..other
    }
}

wire! {
    Driver {
        name: String,
    }
}

wire! {
    Created {
        #[serde(rename = "ID")]
        id: String,
    }
}
