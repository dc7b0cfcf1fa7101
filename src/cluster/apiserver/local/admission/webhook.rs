//! Calls admission webhooks: the mutating ones in order, then the validating ones concurrently.

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures_util::future::try_join_all;
use orc_base::Error;
use orc_kube::json::{is_non_empty, strings, text};
use orc_kube::kinds::{MUTATING_WEBHOOKS, VALIDATING_WEBHOOKS};
use orc_kube::{Object, ObjectKind, Patch, Reason, Result, Status, Target};
use orc_store::Consistency;
use serde_json::{Value, json};

use crate::local::admission::request::Request;
use crate::local::admission::{evaluate, matching};
use crate::outbound::Endpoint;
use crate::patch;

async fn configurations(request: &Request<'_>, kind: &ObjectKind) -> Result<Vec<Object>> {
    request
        .cluster
        .list_stored(kind, "", Consistency::Local)
        .await
}

pub(super) async fn mutate(
    request: &Request<'_>,
    target: &Target,
    object: &mut Option<Object>,
) -> Result<()> {
    let configurations = configurations(request, &MUTATING_WEBHOOKS).await?;
    // Webhooks to reinvoke if a later one changes the object, each with the object as it left it.
    let mut reinvocable = Vec::new();
    for configuration in &configurations {
        for webhook in configuration.list(&["webhooks"]) {
            invoke_mutating(request, target, webhook, object).await?;
            if webhook["reinvocationPolicy"] == "IfNeeded" {
                reinvocable.push((webhook, object.clone()));
            }
        }
    }
    for (webhook, snapshot) in reinvocable {
        if snapshot != *object {
            invoke_mutating(request, target, webhook, object).await?;
        }
    }
    Ok(())
}

async fn invoke_mutating(
    request: &Request<'_>,
    target: &Target,
    webhook: &Value,
    object: &mut Option<Object>,
) -> Result<()> {
    let Some(matched) =
        matching::find((request, target), object.as_ref(), webhook, "rules").await?
    else {
        return Ok(());
    };
    let review = matched.review(object.as_ref()).await?;
    let response = call(request, webhook, &review).await?;
    let (Some(object), true) = (object, is_non_empty(&response, "patch")) else {
        return Ok(());
    };
    let operations = BASE64_STANDARD
        .decode(text(&response, "patch"))
        .unwrap_or_default();
    let patched = serde_json::from_slice(&operations)
        .map_err(|_| Status::bad_request("it is not JSON"))
        .and_then(|operations| {
            patch::apply(
                request.kind,
                &Object::from_value(review["object"].clone())?,
                &Patch::Json(operations),
            )
        });
    let patched = patched.map_err(|status| {
        internal_error(&format!(
            "invalid patch from webhook {}: {}",
            webhook["name"],
            status.message()
        ))
    })?;
    matched.apply_mutation(object, patched.into_value()).await
}

pub(super) async fn validate(
    request: &Request<'_>,
    target: &Target,
    object: Option<&Object>,
) -> Result<()> {
    let configurations = configurations(request, &VALIDATING_WEBHOOKS).await?;
    let mut calls = Vec::new();
    for configuration in &configurations {
        for webhook in configuration.list(&["webhooks"]) {
            if let Some(matched) =
                matching::find((request, target), object, webhook, "rules").await?
            {
                let review = matched.review(object).await?;
                calls.push(async move { call(request, webhook, &review).await });
            }
        }
    }
    try_join_all(calls).await.map(drop)
}

/// Returns the `AdmissionResponse` if the webhook allows the request, or `null` if the webhook is skipped.
async fn call(request: &Request<'_>, webhook: &Value, review: &Value) -> Result<Value> {
    let name = text(webhook, "name");
    let response = match exchange(request, webhook, review).await {
        Ok(Value::Null) => return Ok(Value::Null),
        Ok(response) => response,
        Err(error) if webhook["failurePolicy"] == "Ignore" => {
            tracing::warn!(webhook = name, %error, "ignoring a failed admission webhook");
            return Ok(Value::Null);
        }
        Err(error) => {
            return Err(internal_error(&format!(
                "failed calling webhook {name:?}: {error}"
            )));
        }
    };
    strings(&response, "warnings").for_each(|warning| request.warn(warning.to_owned()));
    if response["allowed"] == true {
        return Ok(response);
    }
    let status = &response["status"];
    let message = match [text(status, "message"), text(status, "reason")] {
        ["", ""] => format!("admission webhook {name:?} denied the request without explanation"),
        ["", detail] | [detail, _] => {
            format!("admission webhook {name:?} denied the request: {detail}")
        }
    };
    let code = status["code"]
        .as_u64()
        .and_then(|code| u16::try_from(code).ok())
        .unwrap_or_default();
    Err(Status::from_json(
        &json!({ "message": message, "reason": status["reason"], "details": status["details"] }),
        code.max(400),
    ))
}

async fn exchange(
    request: &Request<'_>,
    webhook: &Value,
    review: &Value,
) -> orc_base::Result<Value> {
    if is_non_empty(webhook, "matchConditions") {
        let matches = evaluate::with_request(request, review, |scope| {
            matching::conditions_hold(scope, webhook)
        })
        .await;
        if !matches?.map_err(Error::invalid)? {
            return Ok(Value::Null);
        }
    }
    let version = strings(webhook, "admissionReviewVersions")
        .find(|version| matches!(*version, "v1" | "v1beta1"));
    let version = version.unwrap_or("v1");
    let body = json!({ "apiVersion": format!("admission.k8s.io/{version}"), "kind": "AdmissionReview", "request": review });
    let timeout = Duration::from_secs(webhook["timeoutSeconds"].as_u64().unwrap_or(10));
    let mut endpoint = Endpoint::from_config(request.objects, &webhook["clientConfig"]).await?;
    endpoint.url += &format!("?timeout={}s", timeout.as_secs());
    let reply = request
        .cluster
        .outbound
        .post_json(&endpoint, &body, timeout)
        .await?;
    match &reply["response"] {
        response if !response.is_object() => Err(Error::invalid("webhook response was absent")),
        response if version == "v1" && response["uid"] != review["uid"] => {
            Err(Error::invalid(format!(
                "expected response.uid={}, got {}",
                review["uid"], response["uid"]
            )))
        }
        response => Ok(response.clone()),
    }
}

fn internal_error(detail: &str) -> Status {
    Status::new(
        Reason::InternalError,
        format!("Internal error occurred: {detail}"),
    )
}
