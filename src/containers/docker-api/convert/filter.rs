//! The `filters` query parameter.
//!
//! The format is `{"label": ["a=b"]}`, or `{"label": {"a=b": true}}` from clients before API 1.22. Handlers
//! take the keys that they support, and any remaining key is rejected, so no filter is silently ignored.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result, Time};
use orc_host::container::{Container, ContainerFilter};
use orc_host::event::{Event, EventFilter, Origin, Subject};
pub(crate) use orc_host::label::Label;
#[cfg(feature = "server")]
pub(crate) use orc_host::label::has_labels;
use orc_host::network::Port;
use orc_notation::name_filter::{self, NameFilter};
use orc_notation::reference::Reference;
use serde::Deserialize;

use crate::convert::time;
use crate::convert::unsupported::printable;

/// Filter values by key.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Filters(BTreeMap<String, Vec<String>>);

#[derive(Deserialize)]
#[serde(untagged)]
enum Values {
    List(Vec<String>),
    Set(BTreeMap<String, bool>),
}

impl Filters {
    /// Parses the parameter. An empty string means no filters.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let filters: Option<BTreeMap<String, Values>> =
            serde_json::from_str(text).map_err(|error| {
                Error::invalid(format!(
                    "invalid `filters`: expected a JSON object of lists: {error}"
                ))
            })?;
        let values = |values| match values {
            Values::List(list) => list,
            Values::Set(set) => set
                .into_iter()
                .filter_map(|(key, on)| on.then_some(key))
                .collect(),
        };
        Ok(Self(
            filters
                .unwrap_or_default()
                .into_iter()
                .map(|(key, found)| (key, values(found)))
                .collect(),
        ))
    }

    /// Collects the `KEY=VALUE` arguments of `--filter`.
    pub fn from_flags(flags: &[String]) -> Self {
        let mut filters = Self::default();
        for flag in flags {
            let (key, value) = flag.split_once('=').unwrap_or((flag, ""));
            filters.add(key, [value.to_owned()]);
        }
        filters
    }

    /// Encodes the parameter. Returns `None` if there are no filters.
    pub(crate) fn encode(&self) -> Option<String> {
        let filled: BTreeMap<_, _> = self
            .0
            .iter()
            .filter(|(_, values)| !values.is_empty())
            .collect();
        (!filled.is_empty())
            .then(|| serde_json::to_string(&filled).expect("a map of strings always serializes"))
    }

    /// Adds values under `key`.
    pub fn add(&mut self, key: &str, values: impl IntoIterator<Item = String>) {
        self.0.entry(key.into()).or_default().extend(values);
    }

    /// Removes and returns the values of `key`.
    pub fn take(&mut self, key: &str) -> Vec<String> {
        self.0.remove(key).unwrap_or_default()
    }

    /// Removes and parses a boolean filter.
    pub(crate) fn take_flag(&mut self, key: &str) -> Result<Option<bool>> {
        let mut flag = None;
        for value in self.take(key) {
            let is_set = match value.to_ascii_lowercase().as_str() {
                "1" | "true" => true,
                "0" | "false" => false,
                _ => {
                    return Err(Error::invalid(format!(
                        "invalid filter '{key}={value}': use true or false"
                    )));
                }
            };
            if flag.replace(is_set) == Some(!is_set) {
                return Err(Error::invalid(format!(
                    "invalid filter '{key}': it is both true and false"
                )));
            }
        }
        Ok(flag)
    }

    /// Removes and parses label filters of the form `key` or `key=value`.
    pub(crate) fn take_labels(&mut self, key: &str) -> Vec<Label> {
        self.take(key).into_iter().map(parse_label).collect()
    }

    /// Removes and parses the `until` filter.
    pub(crate) fn take_until(&mut self, now: Time) -> Result<Option<Time>> {
        match &self.take("until")[..] {
            [] => Ok(None),
            [text] => time::parse_parameter("until", text, now),
            _ => Err(Error::invalid("more than one until filter specified")),
        }
    }

    /// Rejects any filter that was not taken.
    pub(crate) fn finish(self) -> Result<()> {
        match self.0.keys().next() {
            None => Ok(()),
            Some(key) => Err(Error::invalid(format!(
                "invalid filter '{}'",
                printable(key)
            ))),
        }
    }
}

fn parse_label(text: String) -> Label {
    match text.split_once('=') {
        Some((key, value)) => (key.into(), Some(value.into())),
        None => (text, None),
    }
}

pub(crate) fn format_label((key, value): &Label) -> String {
    match value {
        Some(value) => format!("{key}={value}"),
        None => key.clone(),
    }
}

/// Whether any value of a filter matches. An empty filter matches everything.
pub(crate) fn matches_any(wanted: &[String], predicate: impl Fn(&str) -> bool) -> bool {
    wanted.is_empty() || wanted.iter().any(|wanted| predicate(wanted))
}

/// Rejects filter values that are not in `allowed`.
pub(crate) fn check_values(key: &str, values: &[String], allowed: &[&str]) -> Result<()> {
    match values
        .iter()
        .find(|value| !allowed.contains(&value.as_str()))
    {
        None => Ok(()),
        Some(other) => Err(Error::invalid(format!(
            "invalid filter '{key}={}': use {}",
            printable(other),
            allowed.join(" or ")
        ))),
    }
}

/// Container filters that the host cannot apply itself.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ExtraContainerFilter {
    /// The name filters. Empty if all are literals, which the host matches.
    pub(crate) names: NameFilter,
    /// Created before this container.
    pub(crate) before: Option<String>,
    /// Created after this container.
    pub(crate) since: Option<String>,
    /// A container matches if it publishes one of these host ports or exposes one of `exposed`.
    pub(crate) published: BTreeSet<Port>,
    /// Container ports.
    pub(crate) exposed: BTreeSet<Port>,
    /// Whether it must, or must not, belong to a Swarm task.
    pub(crate) is_task: Option<bool>,
    /// Keeps only this many of the newest matches.
    pub(crate) limit: Option<usize>,
}

impl ExtraContainerFilter {
    /// Whether the host's filter is sufficient.
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether `container` matches. `before` and `since` are not checked, because they need a lookup on the
    /// host.
    pub(crate) fn matches(&self, container: &Container) -> bool {
        let is_task = container.labels.contains_key("com.docker.swarm.task.id");
        self.names.matches_container(&container.name)
            && self.is_task.is_none_or(|wanted| wanted == is_task)
            && self.matches_ports(container)
    }

    fn matches_ports(&self, container: &Container) -> bool {
        if self.published.is_empty() && self.exposed.is_empty() {
            return true;
        }
        let is_published = container.published.iter().any(|found| {
            let host_port = Port {
                number: found.host_port,
                ..found.port
            };
            self.published.contains(&host_port) || self.exposed.contains(&found.port)
        });
        is_published
            || (container.state.is_running()
                && !self.exposed.is_disjoint(&container.exposed_ports()))
    }
}

/// Splits the filters of a container list into those that the host applies and the rest.
pub(crate) fn split_container_filters(
    mut filters: Filters,
    all: bool,
    limit: Option<usize>,
) -> Result<(ContainerFilter, ExtraContainerFilter)> {
    let names = filters.take("name");
    // The host only matches substrings, and the patterns are alternatives, so it gets either all of them or
    // none.
    let (host_names, extra_names) = if names.iter().all(|name| name_filter::is_literal(name)) {
        (names, NameFilter::default())
    } else {
        (Vec::new(), NameFilter::new(&names)?)
    };
    let exit_codes = filters
        .take("exited")
        .iter()
        .map(|code| {
            code.parse().map_err(|_| {
                Error::invalid(format!("invalid filter 'exited={code}': use a number"))
            })
        })
        .collect::<Result<_>>()?;
    let statuses = filters.take("status");
    for status in &statuses {
        check_status(status)?;
    }
    let mut extra = ExtraContainerFilter {
        names: extra_names,
        before: filters.take("before").into_iter().next(),
        since: filters.take("since").into_iter().next(),
        published: ports(&filters.take("publish"))?,
        exposed: ports(&filters.take("expose"))?,
        is_task: filters.take_flag("is-task")?,
        limit: None,
    };
    // Docker ignores this filter on Linux.
    filters.take("isolation");
    let health = filters.take("health");
    check_values(
        "health",
        &health,
        &["starting", "healthy", "unhealthy", "none"],
    )?;
    let filter = ContainerFilter {
        all,
        names: host_names,
        ids: filters.take("id"),
        labels: filters.take_labels("label"),
        statuses,
        exit_codes,
        images: filters.take("ancestor"),
        networks: filters.take("network"),
        volumes: filters.take("volume"),
        health,
        limit,
    };
    filters.finish()?;
    Ok(match extra.is_empty() {
        true => (filter, extra),
        // The limit must be applied after the extra filters.
        false => {
            extra.limit = limit;
            let all = filter.all || limit.is_some();
            (
                ContainerFilter {
                    all,
                    limit: None,
                    ..filter
                },
                extra,
            )
        }
    })
}

fn check_status(status: &str) -> Result<()> {
    match status {
        "created" | "running" | "paused" | "restarting" | "removing" | "exited" | "dead" => Ok(()),
        _ => Err(Error::invalid(format!("invalid filter 'status={status}'"))),
    }
}

fn ports(texts: &[String]) -> Result<BTreeSet<Port>> {
    let mut ports = BTreeSet::new();
    for text in texts {
        ports.extend(orc_notation::port::parse_exposed(text)?);
    }
    Ok(ports)
}

/// Encodes `filter`, except for `all` and `limit`.
pub(crate) fn from_container_filter(filter: &ContainerFilter) -> Filters {
    let mut filters = Filters::default();
    filters.add("name", filter.names.iter().cloned());
    filters.add("id", filter.ids.iter().cloned());
    filters.add("label", filter.labels.iter().map(format_label));
    filters.add("status", filter.statuses.iter().cloned());
    filters.add("exited", filter.exit_codes.iter().map(i32::to_string));
    filters.add("ancestor", filter.images.iter().cloned());
    filters.add("network", filter.networks.iter().cloned());
    filters.add("volume", filter.volumes.iter().cloned());
    filters.add("health", filter.health.iter().cloned());
    filters
}

/// Event filters that the host cannot apply itself.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ExtraEventFilter {
    /// The name or ID must start with an entry of each of these lists.
    pub(crate) named: Vec<Vec<String>>,
    /// The event must concern one of these images, or a container created from one.
    pub(crate) images: Vec<String>,
    /// Set if the filters select only object types or scopes that never emit events here.
    pub(crate) matches_nothing: bool,
}

impl ExtraEventFilter {
    pub(crate) fn matches(&self, event: &Event) -> bool {
        let name = event.attributes.get("name").map_or("", String::as_str);
        let named = |prefixes: &Vec<String>| {
            matches_any(prefixes, |prefix| {
                event.id.starts_with(prefix) || name.starts_with(prefix)
            })
        };
        let image = match event.subject {
            Subject::Image => name,
            _ => event.attributes.get("image").map_or("", String::as_str),
        };
        let of_image = |wanted: &String| {
            [event.id.as_str(), image].into_iter().any(|image| {
                image == wanted
                    || Reference::parse(image).is_ok_and(|image| image.familiar_name() == *wanted)
            })
        };
        !self.matches_nothing
            && self.named.iter().all(named)
            && (self.images.is_empty() || self.images.iter().any(of_image))
    }
}

/// Splits the filters of an event stream into those that the host applies and the rest.
pub(crate) fn split_event_filters(
    mut filters: Filters,
    since: Option<Time>,
    until: Option<Time>,
) -> Result<(EventFilter, ExtraEventFilter)> {
    let mut extra = ExtraEventFilter::default();
    for key in [
        "container",
        "network",
        "volume",
        "daemon",
        "plugin",
        "node",
        "service",
        "secret",
        "config",
    ] {
        let names = filters.take(key);
        if !names.is_empty() {
            extra.named.push(names);
        }
    }
    extra.images = filters.take("image");
    let types = filters.take("type");
    let subjects: Vec<_> = types
        .iter()
        .filter_map(|name| Subject::parse(name).ok())
        .collect();
    let scopes = filters.take("scope");
    let origins = Vec::from_iter(
        scopes
            .iter()
            .filter_map(|scope| Origin::in_scope(scope))
            .flatten()
            .copied(),
    );
    extra.matches_nothing =
        (!types.is_empty() && subjects.is_empty()) || (!scopes.is_empty() && origins.is_empty());

    let filter = EventFilter {
        since,
        until,
        subjects,
        origins,
        actions: filters.take("event"),
        names: Vec::new(),
        labels: filters.take_labels("label"),
    };
    // Docker ignores unknown filters here, and only here.
    Ok((filter, extra))
}

/// Encodes `filter`, except for `since` and `until`.
pub(crate) fn from_event_filter(filter: &EventFilter) -> Filters {
    let mut filters = Filters::default();
    filters.add(
        "type",
        filter
            .subjects
            .iter()
            .map(|subject| subject.as_str().into()),
    );
    filters.add(
        "scope",
        filter.origins.iter().map(|origin| origin.scope().into()),
    );
    filters.add("event", filter.actions.iter().cloned());
    filters.add("container", filter.names.iter().cloned());
    filters.add("label", filter.labels.iter().map(format_label));
    filters
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_list_and_set_syntax() {
        let list = Filters::parse(r#"{"label":["a=b","c"]}"#).unwrap();
        let set = Filters::parse(r#"{"label":{"a=b":true,"c":true,"d":false}}"#).unwrap();
        assert_eq!(list, set);
        assert_eq!(Filters::parse("null").unwrap(), Filters::default());
        for bad in ["[]", "x", r#"{"label":"a"}"#, r#"{"label":[1]}"#] {
            assert!(
                Filters::parse(bad)
                    .unwrap_err()
                    .to_string()
                    .contains("filters"),
                "{bad}"
            );
        }
    }

    #[test]
    fn unsupported_filters_are_rejected() {
        for (text, named) in [
            (r#"{"labell":["a"]}"#, "labell"),
            (r#"{"status":["up"]}"#, "status=up"),
            (r#"{"exited":["x"]}"#, "exited=x"),
            (r#"{"is-task":["maybe"]}"#, "is-task"),
        ] {
            let filters = Filters::parse(text).unwrap();
            let error = split_container_filters(filters, false, None)
                .unwrap_err()
                .to_string();
            assert!(error.contains(named), "{error}");
        }
        // As in Docker, events are the exception.
        assert!(split_event_filters(Filters::parse(r#"{"x":["y"]}"#).unwrap(), None, None).is_ok());
    }

    #[test]
    fn host_filters_round_trip() {
        let filter = ContainerFilter {
            all: true,
            names: vec!["web".into()],
            ids: vec!["ab".into()],
            labels: vec![("a".into(), Some("b=c".into())), ("d".into(), None)],
            statuses: vec!["exited".into()],
            exit_codes: vec![137, -1],
            images: vec!["busybox".into()],
            networks: vec!["front".into()],
            volumes: vec!["/data".into()],
            health: vec!["none".into()],
            limit: Some(3),
        };
        let text = from_container_filter(&filter).encode().unwrap();
        let (decoded, extra) =
            split_container_filters(Filters::parse(&text).unwrap(), true, Some(3)).unwrap();
        assert_eq!((decoded, extra), (filter, ExtraContainerFilter::default()));
        assert_eq!(
            from_container_filter(&ContainerFilter::everything()).encode(),
            None
        );

        let mut filter = EventFilter {
            subjects: vec![Subject::Network],
            actions: vec!["create".into()],
            names: vec!["front".into()],
            labels: vec![("a".into(), None)],
            ..EventFilter::default()
        };
        let text = from_event_filter(&filter).encode().unwrap();
        let (decoded, extra) =
            split_event_filters(Filters::parse(&text).unwrap(), None, None).unwrap();
        // Names are prefixes in Docker's API, so the server matches them.
        let expected = ExtraEventFilter {
            named: vec![std::mem::take(&mut filter.names)],
            ..ExtraEventFilter::default()
        };
        assert_eq!((decoded, extra), (filter, expected));
    }

    #[test]
    fn limit_applies_after_extra_filters() {
        let filters = Filters::parse(r#"{"name":["^/web$|cache","db"]}"#).unwrap();
        let (filter, extra) = split_container_filters(filters, false, Some(1)).unwrap();
        assert_eq!(
            (filter.limit, filter.all, filter.names.len()),
            (None, true, 0)
        );
        assert_eq!(extra.limit, Some(1));
        let matches =
            ["web", "cache-1", "db-1", "web-1"].map(|name| extra.names.matches_container(name));
        assert_eq!(matches, [true, true, true, false]);
    }
}
