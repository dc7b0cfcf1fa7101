//! Wire types for `GET /events`.

use std::collections::BTreeMap;

use crate::wire::json::is_zero;

wire! {
    Event {
        /// `status`, `id` and `from` duplicate other members, for clients older than API 1.22.
        #[serde(rename = "status", skip_serializing_if = "is_zero")]
        status: String,
        #[serde(rename = "id", skip_serializing_if = "is_zero")]
        id: String,
        #[serde(rename = "from", skip_serializing_if = "is_zero")]
        from: String,
        r#type: String,
        action: String,
        actor: Actor,
        #[serde(rename = "scope")]
        scope: String,
        #[serde(rename = "time")]
        time: i64,
        #[serde(rename = "timeNano")]
        time_nano: i64,
        /// Why the stream ends, in place of an event. Only orc's client gets it.
        #[serde(skip_serializing_if = "is_zero")]
        orc_error: String,
    }
}

wire! {
    Actor {
        #[serde(rename = "ID")]
        id: String,
        attributes: BTreeMap<String, String>,
    }
}
