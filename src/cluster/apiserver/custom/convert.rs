//! Converts custom objects between the versions of their definition.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_kube::json::{items, strings, text};
use orc_kube::{Object, Objects, Reason, Status, meta};
use serde_json::{Value, json};

use crate::custom::definition::{Definition, Version};
use crate::outbound::{Endpoint, Outbound};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Converts all objects to the version `to`, with at most one webhook call.
pub(crate) async fn convert(
    (cluster, outbound): (&dyn Objects, &Outbound),
    definition: &Definition,
    objects: &mut [Object],
    to: &Version,
) -> orc_kube::Result<()> {
    let api_version = to.kind.api_version();
    let mut pending: Vec<&mut Object> = objects
        .iter_mut()
        .filter(|object| object.api_version() != api_version)
        .collect();
    if definition.conversion["strategy"] == "Webhook" && !pending.is_empty() {
        let webhook = &definition.conversion["webhook"];
        let call = async {
            let endpoint = Endpoint::from_config(cluster, &webhook["clientConfig"]).await?;
            let response = outbound
                .post_json(
                    &endpoint,
                    &conversion_review(webhook, &pending, &api_version),
                    TIMEOUT,
                )
                .await?;
            apply_response(&response["response"], &mut pending, &api_version)
        };
        call.await.map_err(|error| {
            let message = format!(
                "conversion webhook for {api_version}, Kind={} failed: {error}",
                to.kind.kind
            );
            Status::new(Reason::InternalError, message)
        })?;
    }
    for object in pending {
        object.set(&["apiVersion"], api_version.as_str());
        to.prune(object);
    }
    Ok(())
}

fn conversion_review(webhook: &Value, objects: &[&mut Object], api_version: &str) -> Value {
    let version = strings(webhook, "conversionReviewVersions")
        .find(|version| matches!(*version, "v1" | "v1beta1"));
    json!({
        "apiVersion": format!("apiextensions.k8s.io/{}", version.unwrap_or("v1")),
        "kind": "ConversionReview",
        "request": { "uid": meta::uid(), "desiredAPIVersion": api_version, "objects": objects },
    })
}

/// Replaces `objects` with the webhook's converted ones. In the metadata, a webhook may change only labels
/// and annotations.
fn apply_response(response: &Value, objects: &mut [&mut Object], api_version: &str) -> Result<()> {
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
            != (api_version, object.kind(), object.name())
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
