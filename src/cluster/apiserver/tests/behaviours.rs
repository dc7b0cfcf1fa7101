//! Replays the exchanges in `tests/exchanges/` against the HTTP handler. Their expected values come from the
//! source of kube-apiserver.
//!
//! A request is `> METHOD PATH BODY`, with a body in YAML's flow style that indented lines continue. `MERGE`,
//! `STRATEGIC`, `JSON` and `APPLY` are patches, `TABLE` asks for a table, and `RAW` posts its body unparsed.
//! `DEFINE PLURAL SPEC` applies a CustomResourceDefinition in `example.com`, where `SPEC` may be only the
//! fields of the version `v1`. `AS USER` impersonates a user until the next case, and `RECONCILE` runs the
//! leader's periodic work. `$core`, `$apps`, `$example` and `$admission` abbreviate paths, and `$token` is the
//! last token that was issued.
//!
//! The lines after a request are what must hold: a status code, which is otherwise any success;
//! `/POINTER = YAML`; `~ TEXT` in the body; and `! TEXT` for a part of each warning, in order.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::Request;
use orc_apiserver::aggregation::Aggregator;
use orc_kube::json::from_yaml;
use serde_json::{Value, json};

use crate::http::{Server, admin, server};

const ABBREVIATIONS: [(&str, &str); 4] = [
    ("$core", "/api/v1/namespaces/default"),
    ("$apps", "/apis/apps/v1/namespaces/default"),
    ("$example", "/apis/example.com/v1/namespaces/default"),
    ("$admission", "/apis/admissionregistration.k8s.io/v1"),
];

pub(crate) struct Response {
    pub(crate) code: u16,
    pub(crate) body: Value,
    warnings: Vec<String>,
}

fn definition(plural: &str, mut spec: Value) -> Value {
    if spec.get("versions").is_none() {
        (spec["name"], spec["served"], spec["storage"]) = ("v1".into(), true.into(), true.into());
        spec = json!({ "versions": [spec] });
    }
    for version in spec["versions"].as_array_mut().unwrap() {
        let open = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
        version["schema"] = json!({ "openAPIV3Schema": version.get("schema").unwrap_or(&open) });
    }
    let kind = format!(
        "{}{}",
        plural[..1].to_uppercase(),
        &plural[1..plural.len() - 1]
    );
    let mut all = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "spec": { "group": "example.com", "scope": "Namespaced", "names": { "plural": plural, "kind": kind } },
    });
    json_patch::merge(&mut all["spec"], &spec);
    all
}

pub(crate) async fn send(server: &Server, line: &str, user: &str) -> Response {
    let (verb, rest) = line.split_once(' ').unwrap();
    let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
    let yaml = || from_yaml(body).unwrap_or_else(|error| panic!("{line}: {error}"));
    let (path, body) = match verb {
        "DEFINE" => (
            format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{path}.example.com"),
            definition(path, yaml()).to_string(),
        ),
        _ if verb == "RAW" || body.is_empty() => (path.to_owned(), body.to_owned()),
        _ => (path.to_owned(), yaml().to_string()),
    };
    let (method, media_type) = match verb {
        "MERGE" => ("PATCH", "application/merge-patch+json"),
        "JSON" => ("PATCH", "application/json-patch+json"),
        "STRATEGIC" => ("PATCH", "application/strategic-merge-patch+json"),
        "APPLY" | "DEFINE" => ("PATCH", "application/apply-patch+yaml"),
        "TABLE" => ("GET", ""),
        "RAW" => ("POST", "application/json"),
        method => (method, "application/json"),
    };
    let query = if media_type.contains("apply") && !path.contains('?') {
        "?fieldManager=test"
    } else {
        ""
    };
    let mut request = Request::builder()
        .method(method)
        .uri(path + query)
        .header("content-type", media_type);
    if verb == "TABLE" {
        request = request.header("accept", "application/json;as=Table;v=v1;g=meta.k8s.io");
    }
    if !user.is_empty() {
        request = request.header("impersonate-user", user);
    }
    let request = request.body(Full::new(Bytes::from(body))).unwrap();
    let (head, body) = server
        .service
        .handle(request, Some(admin()))
        .await
        .into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let warnings = head.headers.get_all("warning").into_iter();
    Response {
        code: head.status.as_u16(),
        body: serde_json::from_slice(&body)
            .unwrap_or_else(|_| String::from_utf8_lossy(&body).into()),
        warnings: warnings
            .map(|value| String::from_utf8_lossy(value.as_bytes()).replace("\\\"", "\""))
            .collect(),
    }
}

fn unmet(response: &Response, expected: &[&str]) -> Vec<String> {
    let (mut unmet, mut warnings) = (Vec::new(), response.warnings.iter());
    if response.code >= 300 && expected.iter().all(|line| line.parse::<u16>().is_err()) {
        unmet.push("a success".to_owned());
    }
    for line in expected {
        let holds = if let Some(text) = line.strip_prefix("~ ") {
            response
                .body
                .to_string()
                .replace("\\\"", "\"")
                .contains(text)
        } else if let Some(text) = line.strip_prefix("! ") {
            warnings
                .next()
                .is_some_and(|warning| warning.contains(text))
        } else if let Some((pointer, value)) = line.split_once(" = ") {
            *response.body.pointer(pointer).unwrap_or_default() == from_yaml(value).unwrap()
        } else {
            *line == response.code.to_string()
        };
        if !holds {
            unmet.push((*line).to_owned());
        }
    }
    unmet.extend(warnings.map(|warning| format!("no warning {warning}")));
    unmet
}

async fn replay(file: &str) {
    let path = format!("{}/tests/exchanges/{file}.txt", env!("CARGO_MANIFEST_DIR"));
    let mut text = std::fs::read_to_string(path).unwrap().replace("\n  ", " ");
    for (short, long) in ABBREVIATIONS {
        text = text.replace(short, long);
    }
    let (server, mut failures, mut token) = (server().await, Vec::new(), String::new());
    for case in text.split("=== ").skip(1) {
        let (title, mut user) = (case.lines().next().unwrap(), "");
        for exchange in case.split("\n> ").skip(1) {
            let lines = Vec::from_iter(exchange.lines().filter(|line| !line.is_empty()));
            if let Some(name) = lines[0].strip_prefix("AS ") {
                user = name;
            } else if lines[0] == "RECONCILE" {
                let aggregator = Aggregator::new(Arc::clone(&server.objects), None);
                aggregator
                    .reconcile("", orc_base::Time::EPOCH)
                    .await
                    .unwrap();
            } else {
                let response = send(&server, &lines[0].replace("$token", &token), user).await;
                if let Some(issued) = response.body["status"]["token"].as_str() {
                    issued.clone_into(&mut token);
                }
                let unmet = unmet(&response, &lines[1..]);
                if !unmet.is_empty() {
                    let Response {
                        code,
                        body,
                        warnings,
                    } = response;
                    let body = body.to_string();
                    failures.push(format!(
                        "{title}\n> {}\nexpected {unmet:#?}\ngot {code} {warnings:?} {body:.1500}",
                        lines[0]
                    ));
                }
            }
        }
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n\n"));
}

#[tokio::test]
async fn custom_resources() {
    replay("custom-resources").await;
}

#[tokio::test]
async fn subresources() {
    replay("subresources").await;
}

#[tokio::test]
async fn requests() {
    replay("requests").await;
}

#[tokio::test]
async fn warnings() {
    replay("warnings").await;
}

#[tokio::test]
async fn server_side_apply() {
    replay("apply").await;
}

#[tokio::test]
async fn scoped_users() {
    replay("scoped-users").await;
}
