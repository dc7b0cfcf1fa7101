//! Parses query parameters into list, watch, write and delete options. Invalid values yield 400.

use serde_json::Value;

use crate::server::request::Query;
use orc_kube::kind::ObjectKind;
use orc_kube::selector::{FieldSelector, LabelSelector};
use orc_kube::{
    DeleteOptions, FieldValidation, ListOptions, Propagation, VersionMatch, WatchOptions,
    WriteOptions,
};
use orc_kube::{Result, Status};

/// The same limit as in Kubernetes.
const MAX_FIELD_MANAGER_CHARS: usize = 128;

pub(super) fn list(kind: &ObjectKind, query: &Query) -> Result<ListOptions> {
    let (labels, fields) = selectors(kind, query)?;
    let limit = query.number("limit")?.unwrap_or_default();
    Ok(ListOptions {
        labels,
        fields,
        version: query.text("resourceVersion").to_owned(),
        version_match: version_match(query)?,
        limit: usize::try_from(limit).unwrap_or(usize::MAX),
        continue_token: query.text("continue").to_owned(),
        unconverted: false,
    })
}

pub(super) fn watch(kind: &ObjectKind, query: &Query) -> Result<WatchOptions> {
    let (labels, fields) = selectors(kind, query)?;
    Ok(WatchOptions {
        labels,
        fields,
        version: query.text("resourceVersion").to_owned(),
        version_match: version_match(query)?,
        bookmarks: query.flag("allowWatchBookmarks")?,
        send_initial_events: query.optional_flag("sendInitialEvents")?,
        unconverted: false,
    })
}

fn selectors(kind: &ObjectKind, query: &Query) -> Result<(LabelSelector, FieldSelector)> {
    let labels = LabelSelector::parse(query.text("labelSelector"))?;
    let fields = FieldSelector::parse(query.text("fieldSelector"))?;
    fields.check(kind)?;
    Ok((labels, fields))
}

fn version_match(query: &Query) -> Result<VersionMatch> {
    match query.text("resourceVersionMatch") {
        "" => Ok(VersionMatch::Unset),
        "Exact" => Ok(VersionMatch::Exact),
        "NotOlderThan" => Ok(VersionMatch::NotOlderThan),
        other => Err(Status::bad_request(format!(
            "resourceVersionMatch must be \"Exact\" or \"NotOlderThan\", not {other:?}"
        ))),
    }
}

/// The field manager defaults to the product name in `user_agent`.
pub(super) fn write(query: &Query, user_agent: &str) -> Result<WriteOptions> {
    let manager: String = match query.text("fieldManager") {
        "" => {
            let product = user_agent.chars().take_while(|c| *c != '/');
            product.take(MAX_FIELD_MANAGER_CHARS).collect()
        }
        manager => manager.to_owned(),
    };
    let manager: String = manager.chars().filter(|c| !c.is_control()).collect();
    if manager.chars().count() > MAX_FIELD_MANAGER_CHARS {
        return Err(Status::bad_request(format!(
            "fieldManager must be no more than {MAX_FIELD_MANAGER_CHARS} characters"
        )));
    }
    let validation = match query.text("fieldValidation") {
        "" | "Warn" => FieldValidation::Warn,
        "Ignore" => FieldValidation::Ignore,
        "Strict" => FieldValidation::Strict,
        other => {
            return Err(Status::bad_request(format!(
                "fieldValidation: Unsupported value: {other:?}: supported values: \"Ignore\", \"Warn\", \"Strict\""
            )));
        }
    };
    Ok(WriteOptions {
        user: None,
        dry_run: dry_run(query.all("dryRun"))?,
        manager,
        force: query.flag("force")?,
        validation,
    })
}

/// Combines the query with the `DeleteOptions` in the body, which take precedence.
pub(super) fn delete(query: &Query, body: Option<&Value>) -> Result<DeleteOptions> {
    let body = body.unwrap_or(&Value::Null);
    let text = |value: Option<&Value>| value.and_then(Value::as_str).map(str::to_owned);
    let precondition = |field| text(body.get("preconditions").and_then(|p| p.get(field)));
    let grace = match body.get("gracePeriodSeconds").and_then(Value::as_i64) {
        Some(grace) => Some(grace),
        None => match query.text("gracePeriodSeconds") {
            "" => None,
            text => Some(text.parse().map_err(|_| {
                Status::bad_request("gracePeriodSeconds must be an integer".to_owned())
            })?),
        },
    };
    let grace = grace.map(|seconds: i64| if seconds < 0 { 1 } else { seconds });
    let policy = match text(body.get("propagationPolicy")) {
        Some(policy) => policy,
        None => query.text("propagationPolicy").to_owned(),
    };
    let orphan = body
        .get("orphanDependents")
        .and_then(Value::as_bool)
        .or(query.optional_flag("orphanDependents")?);
    let propagation = match (policy.as_str(), orphan) {
        ("Background", _) | ("", Some(false)) => Some(Propagation::Background),
        ("Foreground", _) => Some(Propagation::Foreground),
        ("Orphan", _) | ("", Some(true)) => Some(Propagation::Orphan),
        ("", None) => None,
        (other, _) => {
            return Err(Status::bad_request(format!(
                "propagationPolicy: Unsupported value: {other:?}: supported values: \"Foreground\", \"Background\", \"Orphan\""
            )));
        }
    };
    let in_body = body
        .get("dryRun")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    let dry_run_values = in_body.filter_map(Value::as_str).chain(query.all("dryRun"));
    Ok(DeleteOptions {
        grace_period_seconds: grace,
        propagation,
        uid: precondition("uid"),
        version: precondition("resourceVersion"),
        dry_run: dry_run(dry_run_values)?,
        ..DeleteOptions::default()
    })
}

fn dry_run<'v>(mut values: impl Iterator<Item = &'v str>) -> Result<bool> {
    values.try_fold(false, |_, value| match value {
        "All" => Ok(true),
        other => Err(Status::bad_request(format!(
            "dryRun: Unsupported value: {other:?}: supported values: \"All\""
        ))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use orc_kube::kinds::POD;
    use serde_json::json;

    fn query(text: &str) -> Query {
        Query::parse(text).unwrap()
    }

    #[test]
    fn parses_kubectl_parameters() {
        let text = "fieldManager=kubectl&fieldValidation=Strict&dryRun=All&force=true";
        let options = write(&query(text), "").unwrap();
        assert!(options.dry_run && options.force);
        assert_eq!(options.manager, "kubectl");
        assert_eq!(options.validation, FieldValidation::Strict);
        let named = write(&query(""), "kubectl/v1.32.4 (linux/amd64)").unwrap();
        assert_eq!(named.manager, "kubectl");
        let body = json!({ "propagationPolicy": "Foreground", "gracePeriodSeconds": 0 });
        let options = delete(&query("gracePeriodSeconds=9"), Some(&body)).unwrap();
        assert_eq!(options.grace_period_seconds, Some(0));
        assert_eq!(options.propagation, Some(Propagation::Foreground));
        let negative = delete(&query("gracePeriodSeconds=-5"), None).unwrap();
        assert_eq!(negative.grace_period_seconds, Some(1));
        assert_eq!(
            write(&query(""), &"a".repeat(200)).unwrap().manager.len(),
            128
        );
    }

    #[test]
    fn rejects_invalid_values() {
        for text in ["dryRun=Some", "fieldValidation=Perhaps", "force=2"] {
            assert_eq!(write(&query(text), "").unwrap_err().code(), 400, "{text}");
        }
        for text in [
            "resourceVersionMatch=x",
            "limit=-1",
            "labelSelector=a%20in",
            "fieldSelector=spec.unknown%3Dx",
        ] {
            assert_eq!(list(&POD, &query(text)).unwrap_err().code(), 400, "{text}");
        }
        for text in ["propagationPolicy=x", "gracePeriodSeconds=a"] {
            assert_eq!(
                delete(&query(text), None).unwrap_err().code(),
                400,
                "{text}"
            );
        }
    }
}
