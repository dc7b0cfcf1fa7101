//! Parses `--filter KEY=VALUE` for `ps`, `events` and the other list commands. Unknown keys are rejected.

use orc_base::{Error, Result, Time};
use orc_host::container::ContainerFilter;
use orc_host::event::{EventFilter, Origin, Subject};
use orc_host::storage::unused::{PruneFilter, PruneKind, PruneRequest};

use crate::flags::parse_bool;
use crate::flags::{csv, time};
use crate::name_filter::NameFilter;

/// Splits one `--filter` into key and value. `example` is shown in the error.
pub fn split_filter<'a>(text: &'a str, example: &str) -> Result<(&'a str, &'a str)> {
    let invalid = || format!("`--filter {text}`: use KEY=VALUE, such as {example}");
    text.split_once('=')
        .ok_or_else(|| Error::invalid(invalid()))
}

fn flag(text: &str, value: &str) -> Result<bool> {
    parse_bool(value).ok_or_else(|| Error::invalid(format!("`--filter {text}`: use true or false")))
}

fn unknown_key(key: &str, known: &str) -> Error {
    Error::invalid(format!(
        "`--filter {key}=…` is not supported by this command: use {known}"
    ))
}

/// Parses the filters of `ps`.
pub fn containers(filters: &[String]) -> Result<ContainerFilter> {
    const STATUSES: [&str; 7] = [
        "created",
        "running",
        "paused",
        "restarting",
        "exited",
        "removing",
        "dead",
    ];
    let mut filter = ContainerFilter::default();
    for text in filters {
        let (key, value) = split_filter(text, "name=web")?;
        let owned = value.to_owned();
        match key {
            "name" => filter.names.push(owned),
            "id" => filter.ids.push(owned),
            "label" => filter.labels.push(csv::split_key_value(value)),
            "status" if STATUSES.contains(&value) => filter.statuses.push(owned),
            "status" => {
                return Err(Error::invalid(format!(
                    "`--filter {text}`: use one of {}",
                    STATUSES.join(", ")
                )));
            }
            "exited" => filter.exit_codes.push(value.parse().map_err(|_| {
                Error::invalid(format!(
                    "`--filter {text}`: the exit code must be an integer"
                ))
            })?),
            "ancestor" => filter.images.push(owned),
            "network" => filter.networks.push(owned),
            "volume" => filter.volumes.push(owned),
            "health" => filter.health.push(owned),
            _ => {
                return Err(unknown_key(
                    key,
                    "name, id, label, status, exited, ancestor, network, volume or health",
                ));
            }
        }
    }
    Ok(filter)
}

/// Parses the filters of `events`.
pub fn events(filters: &[String], since: Option<Time>, until: Option<Time>) -> Result<EventFilter> {
    let mut filter = EventFilter {
        since,
        until,
        ..EventFilter::default()
    };
    for text in filters {
        let (key, value) = split_filter(text, "name=web")?;
        match key {
            "event" => filter.actions.push(value.to_owned()),
            _ if Subject::parse(key).is_ok() => filter.names.push(value.to_owned()),
            "scope" => {
                filter
                    .origins
                    .extend(Origin::in_scope(value).ok_or_else(|| {
                        Error::invalid(format!("`--filter {text}`: use local or swarm"))
                    })?);
            }
            "label" => filter.labels.push(csv::split_key_value(value)),
            "type" => filter.subjects.push(Subject::parse(value)?),
            _ => {
                return Err(unknown_key(
                    key,
                    "event, type, scope, label, or a type such as container",
                ));
            }
        }
    }
    if filter.origins.is_empty() {
        filter.origins = Origin::ALL.into();
    }
    Ok(filter)
}

/// Parses the filters for listing networks, volumes or images. `label` is accepted in addition to
/// `allowed_keys`.
pub fn list_filter(
    filters: &[String],
    allowed_keys: &'static [&'static str],
) -> Result<ListFilter> {
    let mut filter = ListFilter::default();
    for text in filters {
        let (key, value) = split_filter(text, "name=web")?;
        match key {
            "label" => filter.labels.push(csv::split_key_value(value)),
            "dangling" if allowed_keys.contains(&"dangling") => {
                filter.dangling = Some(flag(text, value)?);
            }
            _ if allowed_keys.contains(&key) => {
                filter.fields.push((key.to_owned(), value.to_owned()));
            }
            _ => {
                return Err(unknown_key(
                    key,
                    &format!("label, {}", allowed_keys.join(", ")),
                ));
            }
        }
    }
    Ok(filter)
}

/// The filters of a network, volume or image list.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ListFilter {
    /// Required labels, each with an optional value.
    pub labels: Vec<(String, Option<String>)>,
    /// Field filters. Values with the same key are ORed.
    pub fields: Vec<(String, String)>,
    /// Selects only unused (`true`) or only used (`false`) objects.
    pub dangling: Option<bool>,
}

impl ListFilter {
    /// Whether `labels` satisfies every label filter.
    pub fn labels_match(&self, labels: &std::collections::BTreeMap<String, String>) -> bool {
        self.labels.iter().all(|(key, value)| {
            let found = labels.get(key);
            found.is_some_and(|found| value.as_ref().is_none_or(|value| value == found))
        })
    }

    /// The `name` filters, as regular expressions.
    pub fn names(&self) -> Result<NameFilter> {
        let fields = self.fields.iter().filter(|(key, _)| key == "name");
        NameFilter::new(&fields.map(|(_, value)| value).collect::<Vec<_>>())
    }

    /// Whether `matches` holds for one of the values given for `key`, or there are none.
    pub fn field_matches(&self, key: &str, matches: impl Fn(&str) -> bool) -> bool {
        let mut values = self
            .fields
            .iter()
            .filter(|(name, _)| name == key)
            .peekable();
        values.peek().is_none() || values.any(|(_, value)| matches(value))
    }
}

/// Parses the filters of the `prune` commands. `all=true` and `dangling=false` extend `target` to named
/// objects.
pub fn prune(filters: &[String], mut target: PruneKind, now: Time) -> Result<PruneRequest> {
    let (mut filter, mut all, mut dangling) = (PruneFilter::default(), false, true);
    for text in filters {
        let (key, value) = split_filter(text, "until=24h")?;
        match key {
            "until" => filter.until = Some(time::parse(value, now)?),
            "label" => filter.labels.push(csv::split_key_value(value)),
            "label!" => filter.excluded_labels.push(csv::split_key_value(value)),
            "dangling" => dangling = flag(text, value)?,
            "all" => all = flag(text, value)?,
            _ => return Err(unknown_key(key, "until, label or label!")),
        }
    }
    match &mut target {
        PruneKind::Volumes { named } => *named |= all,
        PruneKind::Images { named } => *named |= !dangling,
        PruneKind::Containers | PruneKind::Networks => {}
    }
    Ok(PruneRequest {
        kind: target,
        filter,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn container_filters() {
        let filter = containers(&strings(&[
            "name=web",
            "label=a",
            "label=b=c",
            "status=exited",
            "exited=3",
        ]))
        .unwrap();
        assert_eq!(
            filter.labels,
            [("a".into(), None), ("b".into(), Some("c".into()))]
        );
        assert_eq!(
            (filter.statuses, filter.exit_codes),
            (vec!["exited".into()], vec![3])
        );
        for bad in ["name", "what=x", "status=gone", "exited=x"] {
            assert!(containers(&strings(&[bad])).is_err(), "{bad}");
        }
    }

    #[test]
    fn event_and_list_filters() {
        assert_eq!(
            events(&strings(&["type=volume"]), None, None)
                .unwrap()
                .subjects,
            [Subject::Volume]
        );
        assert!(events(&strings(&["type=pod"]), None, None).is_err());
        let filter = list_filter(
            &strings(&["name=a", "name=b", "dangling=true"]),
            &["name", "dangling"],
        )
        .unwrap();
        assert!(filter.field_matches("name", |value| value == "b"));
        assert!(!filter.field_matches("name", |value| value == "c"));
        assert!(filter.field_matches("driver", |_| false));
        assert_eq!(filter.dangling, Some(true));
        assert!(list_filter(&strings(&["driver=x"]), &["name"]).is_err());
    }

    #[test]
    fn prune_filters() {
        let now = Time::from_secs(100_000);
        let texts = ["until=10s", "label=a", "label!=b=c", "dangling=false"];
        let texts = texts.map(str::to_owned);
        let images = PruneKind::Images { named: false };
        let PruneRequest {
            kind: target,
            filter,
        } = prune(&texts, images, now).unwrap();
        assert_eq!(filter.until, Some(Time::from_secs(99_990)));
        assert_eq!(filter.labels, [("a".into(), None)]);
        assert_eq!(filter.excluded_labels, [("b".into(), Some("c".into()))]);
        assert_eq!(target, PruneKind::Images { named: true });
        for bad in ["until", "until=x", "color=red", "dangling=maybe"] {
            let result = prune(&[bad.to_owned()], images, now);
            assert!(result.is_err(), "{bad}");
        }
    }
}
