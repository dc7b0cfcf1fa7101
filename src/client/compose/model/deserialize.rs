//! Deserializers for sizes and durations in the canonical tree.

use std::time::Duration;

use orc_base::{Result, units};
use serde::{Deserialize, Deserializer};

pub(super) fn duration<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Duration>, D::Error> {
    Option::<String>::deserialize(input)?
        .map(|text| units::parse_duration(&text).map_err(serde::de::Error::custom))
        .transpose()
}

/// The canonical tree holds sizes as decimal strings, as docker compose prints them.
pub(super) fn bytes<'de, D: Deserializer<'de>>(input: D) -> Result<Option<i64>, D::Error> {
    Option::<String>::deserialize(input)?
        .map(|text| text.parse().map_err(serde::de::Error::custom))
        .transpose()
}
