//! `kubectl get` columns and formatting shared by many kinds, as in
//! `k8s.io/kubernetes/pkg/printers/internalversion`.

use orc_base::{Result, Time};
use serde_json::Value;

use crate::json;
use crate::kind::{Column, Format};
use crate::object::Object;
use crate::selector::LabelSelector;

pub(crate) const NAME: Column = Column {
    name: "Name",
    format: Format::Name,
    priority: 0,
    cell: |object, _| object.name().into(),
};

pub(crate) const AGE: Column = Column {
    name: "Age",
    format: Format::Text,
    priority: 0,
    cell: |object, now| format_age(object.creation_time(), now).into(),
};

/// A string column that is always shown.
pub(crate) const fn text(name: &'static str, cell: fn(&Object, Time) -> Value) -> Column {
    Column {
        name,
        format: Format::Text,
        priority: 0,
        cell,
    }
}

/// An integer column that is always shown.
pub(crate) const fn number(name: &'static str, cell: fn(&Object, Time) -> Value) -> Column {
    Column {
        name,
        format: Format::Number,
        priority: 0,
        cell,
    }
}

/// A boolean column that is always shown.
pub(crate) const fn boolean(name: &'static str, cell: fn(&Object, Time) -> Value) -> Column {
    Column {
        format: Format::Boolean,
        ..text(name, cell)
    }
}

/// A string column that is shown only with `-o wide`.
pub(crate) const fn wide(name: &'static str, cell: fn(&Object, Time) -> Value) -> Column {
    Column {
        name,
        format: Format::Text,
        priority: 1,
        cell,
    }
}

/// A [`text`] or [`wide`] column that shows the string at a path.
macro_rules! text_column {
    ($column:ident, $name:literal, $path:expr) => {
        $column($name, |object, _| object.text(&$path).into())
    };
}

/// A column that shows the number at a path, or 0.
macro_rules! count_column {
    ($name:literal, $path:expr) => {
        $crate::kinds::columns::number($name, |object, _| object.number(&$path).unwrap_or(0).into())
    };
}

/// A string field for field selectors, named after its path.
macro_rules! text_field {
    ($parent:literal, $name:literal) => {
        (concat!($parent, ".", $name), |object| {
            object.text(&[$parent, $name]).to_owned()
        })
    };
}

pub(crate) use {count_column, text_column, text_field};

/// The container names of the pod template.
pub(crate) const CONTAINERS: Column = wide("Containers", |object, _| {
    join_container_field(object.get(&["spec"]), "name").into()
});
/// The images of the pod template.
pub(crate) const IMAGES: Column = wide("Images", |object, _| {
    join_container_field(object.get(&["spec"]), "image").into()
});
pub(crate) const SELECTOR: Column = wide("Selector", |object, _| {
    or_none(selector_string(object).unwrap_or_default()).into()
});

/// The object's `spec.selector`, in the syntax of `kubectl -l`.
pub(crate) fn selector_string(object: &Object) -> Result<String> {
    let selector = LabelSelector::from_spec(object)?;
    Ok(selector
        .map(|selector| selector.to_string())
        .unwrap_or_default())
}

/// For kinds whose `spec.selector` is a plain label map.
pub(crate) const MAP_SELECTOR: Column = wide("Selector", |object, _| {
    or_none(LabelSelector::from_spec_map(object).to_string()).into()
});

/// A field of each container in the `template` of `parent`.
pub(crate) fn join_container_field(parent: &Value, field: &str) -> String {
    let containers = json::items(&parent["template"]["spec"], "containers");
    let texts: Vec<_> = containers
        .iter()
        .map(|container| json::text(container, field))
        .collect();
    texts.join(",")
}

/// Replaces an empty string with `<none>`.
pub(crate) fn or_none(text: impl Into<String>) -> String {
    let text = text.into();
    match text.is_empty() {
        true => "<none>".to_owned(),
        false => text,
    }
}

/// Replaces an empty string with `<unset>`.
pub(crate) fn or_unset(text: &str) -> Value {
    if text.is_empty() { "<unset>" } else { text }.into()
}

/// A label selector in the syntax of `kubectl -l`, or `<none>`.
pub(crate) fn format_selector(selector: Option<&Value>) -> String {
    let selector = LabelSelector::from_json(selector).ok().flatten();
    or_none(selector.unwrap_or_default().to_string())
}

/// The first three entries, and the number of the others.
pub(crate) fn truncated_list(all: &[String]) -> String {
    let (shown, rest) = all.split_at(all.len().min(3));
    match rest.len() {
        0 => shown.join(","),
        more => format!("{} + {more} more...", shown.join(",")),
    }
}

/// The distinct addresses of a Service's or Ingress's load balancer, sorted.
pub(crate) fn load_balancer_addresses(object: &Object) -> Vec<&str> {
    let points = object.list(&["status", "loadBalancer", "ingress"]).iter();
    let addresses = points.filter_map(|point| {
        let candidates = ["ip", "hostname"].map(|field| json::text(point, field));
        candidates.into_iter().find(|address| !address.is_empty())
    });
    Vec::from_iter(std::collections::BTreeSet::from_iter(addresses))
}

/// The time elapsed since `time`, formatted as kubectl does.
pub fn format_age(time: Option<Time>, now: Time) -> String {
    match time {
        Some(time) if time > now => "0s".to_owned(),
        Some(time) => human_duration(now.since(time).as_secs()),
        None => "<unknown>".to_owned(),
    }
}

/// Formats seconds with at most two units, as in `k8s.io/apimachinery/pkg/util/duration`.
pub(crate) fn human_duration(seconds: u64) -> String {
    let (minutes, hours) = (seconds / 60, seconds / 3600);
    let days = hours / 24;
    let two_units = |large: u64, unit: &str, small: u64, small_unit: &str| match small {
        0 => format!("{large}{unit}"),
        small => format!("{large}{unit}{small}{small_unit}"),
    };
    match seconds {
        0..120 => format!("{seconds}s"),
        120..600 => two_units(minutes, "m", seconds % 60, "s"),
        600..10_800 => format!("{minutes}m"),
        10_800..28_800 => two_units(hours, "h", minutes % 60, "m"),
        28_800..172_800 => format!("{hours}h"),
        172_800..691_200 => two_units(days, "d", hours % 24, "h"),
        691_200..63_072_000 => format!("{days}d"),
        63_072_000..252_288_000 => two_units(days / 365, "y", days % 365, "d"),
        _ => format!("{}y", days / 365),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_durations_like_kubectl() {
        let day = 86_400;
        for (seconds, text) in [
            (0, "0s"),
            (119, "119s"),
            (120, "2m"),
            (125, "2m5s"),
            (700, "11m"),
            (3 * 3600 + 61, "3h1m"),
            (10 * 3600, "10h"),
            (2 * day + 3600, "2d1h"),
            (9 * day + 3600, "9d"),
            (800 * day, "2y70d"),
            (4000 * day, "10y"),
        ] {
            assert_eq!(human_duration(seconds), text);
        }
    }
}
