//! Converts custom objects between the versions of their definition.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_kube::json::{items, strings, text};
use orc_kube::{Object, Objects, Reason, Status, meta};
use serde_json::{Value, json};

use crate::custom::definition::{Definition, Version};
use crate::outbound::{Endpoint, Outbound};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Brings all objects into one version, with at most one call of the webhook.
pub(crate) async fn convert(
    (cluster, outbound): (&dyn Objects, &Outbound),
    definition: &Definition,
    objects: &mut [Object],
    to: &Version,
) -> orc_kube::Result<()> {
    let wanted = to.kind.api_version();
    let mut others: Vec<&mut Object> = objects
        .iter_mut()
        .filter(|object| object.api_version() != wanted)
        .collect();
    if definition.conversion["strategy"] == "Webhook" && !others.is_empty() {
        let webhook = &definition.conversion["webhook"];
        let called = async {
            let endpoint = Endpoint::of(cluster, &webhook["clientConfig"]).await?;
            let answer = outbound
                .json(&endpoint, &review(webhook, &others, &wanted), TIMEOUT)
                .await?;
            accept(&answer["response"], &mut others, &wanted)
        };
        called.await.map_err(|error| {
            let why = format!(
                "conversion webhook for {wanted}, Kind={} failed: {error}",
                to.kind.kind
            );
            Status::new(Reason::InternalError, why)
        })?;
    }
    for object in others {
        object.set(&["apiVersion"], wanted.as_str());
        to.prune(object);
    }
    Ok(())
}

fn review(webhook: &Value, objects: &[&mut Object], wanted: &str) -> Value {
    let version = strings(webhook, "conversionReviewVersions")
        .find(|version| matches!(*version, "v1" | "v1beta1"));
    json!({
        "apiVersion": format!("apiextensions.k8s.io/{}", version.unwrap_or("v1")),
        "kind": "ConversionReview",
        "request": { "uid": meta::uid(), "desiredAPIVersion": wanted, "objects": objects },
    })
}

/// Takes the converted objects. Of their metadata, a webhook may change only labels and annotations.
fn accept(response: &Value, objects: &mut [&mut Object], wanted: &str) -> Result<()> {
    if response["result"]["status"] != "Success" {
        return Err(Error::unavailable(
            text(&response["result"], "message").to_owned(),
        ));
    }
    let converted = items(response, "convertedObjects");
    if converted.len() != objects.len() {
        return Err(Error::unavailable(format!(
            "returned {} objects, expected {}",
            converted.len(),
            objects.len()
        )));
    }
    for (object, converted) in objects.iter_mut().zip(converted) {
        let mut converted = Object::from_value(converted.clone())?;
        if (converted.api_version(), converted.kind(), converted.name())
            != (wanted, object.kind(), object.name())
        {
            return Err(Error::unavailable(format!(
                "returned {converted} in {}, expected {object}",
                converted.api_version()
            )));
        }
        let changed =
            ["labels", "annotations"].map(|field| (field, converted.remove(&["metadata", field])));
        converted.set(&["metadata"], object.get(&["metadata"]).clone());
        for (field, value) in changed {
            match value {
                Some(value) => converted.set(&["metadata", field], value),
                None => drop(converted.remove(&["metadata", field])),
            }
        }
        **object = converted;
    }
    Ok(())
}
