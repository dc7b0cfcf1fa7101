//! Replays sequences of writes by several field managers, with the answers of a real kube-apiserver.
//! `tests/compat/README.md` has the format, and `APPLY_ANSWERS` names another recording.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use orc_kube::json::{items, text};
use regex::RegexSet;
use serde_json::{Map, Value, json};

use crate::behaviours::{Response, send};
use crate::http::{Server, server};

const DIRECTORY: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../../tests/compat/kubernetes"
);
const UNCOMPARED: &str = "creationTimestamp managedFields name namespace resourceVersion uid";

/// `fieldsV1` without quotes, `f:`, `k:` and empty braces.
fn notation(fields: &Value) -> String {
    let children = fields.as_object().unwrap().iter().map(|(key, child)| {
        let name = key.strip_prefix("f:").or(key.strip_prefix("k:"));
        let name = name.unwrap_or(key).replace('"', "");
        match notation(child) {
            inner if inner.is_empty() => name,
            inner => format!("{name}({inner})"),
        }
    });
    Vec::from_iter(children).join(" ")
}

/// What is compared of an object.
fn state(object: &Value) -> Value {
    let mut state = object.clone();
    for entry in items(&object["metadata"], "managedFields") {
        let fields = ["manager", "operation", "apiVersion", "subresource"];
        let mut parts = fields.map(|field| text(entry, field)).to_vec();
        parts.extend(entry["time"].is_null().then_some("untimed"));
        parts.retain(|part| !part.is_empty());
        state[format!("@{}", parts.join(" "))] = notation(&entry["fieldsV1"]).into();
    }
    for name in UNCOMPARED.split(' ') {
        edit(&mut state, &format!("/metadata/{name}"), None);
    }
    for pointer in [
        "/apiVersion",
        "/kind",
        "/spec/clusterIP",
        "/spec/clusterIPs",
    ] {
        edit(&mut state, pointer, None);
    }
    state
}

fn edit(state: &mut Value, pointer: &str, value: Option<&Value>) {
    let (parent, key) = pointer.rsplit_once('/').unwrap();
    if let Some(Value::Object(parent)) = state.pointer_mut(parent) {
        let key = key.replace("~1", "/");
        match value {
            Some(value) => parent.insert(key, value.clone()),
            None => parent.remove(&key),
        };
    }
}

/// Names each leaf that differs.
fn describe(pointer: &str, [expected, actual]: [Option<&Value>; 2]) -> Vec<String> {
    let maps = [expected, actual].map(|value| value.and_then(Value::as_object));
    let keys = BTreeSet::from_iter(maps.into_iter().flatten().flat_map(Map::keys));
    let mut lines = Vec::new();
    match (expected, actual) {
        _ if expected == actual => {}
        (Some(Value::Object(_)) | None, Some(Value::Object(_)) | None) if !keys.is_empty() => {
            for key in keys {
                lines.extend(describe(
                    &format!("{pointer}/{key}"),
                    maps.map(|map| map?.get(key)),
                ));
            }
        }
        (Some(Value::Array(expected)), Some(Value::Array(actual)))
            if expected.len() == actual.len() =>
        {
            for index in 0..actual.len() {
                lines.extend(describe(
                    &format!("{pointer}/{index}"),
                    [expected.get(index), actual.get(index)],
                ));
            }
        }
        _ => {
            let [expected, actual] =
                [expected, actual].map(|value| value.map_or("absent".to_owned(), Value::to_string));
            lines.push(format!("{pointer} is {actual}, not {expected}"));
        }
    }
    lines
}

/// The writes to one object.
struct Sequence<'s> {
    server: &'s Server,
    name: &'s str,
    kind: &'s str,
    plural: &'s str,
    /// The version in which the object is read.
    version: &'s str,
    expected: Value,
    previous: Value,
}

impl Sequence<'_> {
    fn collection(&self, version: &str) -> String {
        let root = if version == "v1" { "api" } else { "apis" };
        format!("/{root}/{version}/namespaces/default/{}", self.plural)
    }

    async fn get(&self, path: &str) -> Value {
        send(self.server, &format!("GET {path}"), "").await.body
    }

    async fn write(&self, request: &str, mut body: Value) -> Response {
        let words = Vec::from_iter(request.split(' '));
        let [verb, version, manager] = *words.first_chunk::<3>().unwrap();
        let subresource = words.get(3).filter(|word| word.starts_with('/'));
        let subresource = subresource.copied().unwrap_or_default();
        let path = match verb {
            "POST" => self.collection(version),
            _ => format!("{}/{}{subresource}", self.collection(version), self.name),
        };
        if verb == "PUT" {
            let patch = std::mem::replace(&mut body, self.get(&path).await);
            json_patch::merge(&mut body, &patch);
        } else if matches!(verb, "APPLY" | "POST") {
            (body["apiVersion"], body["kind"]) = match subresource {
                "/scale" => ("autoscaling/v1".into(), "Scale".into()),
                _ => (version.into(), self.kind.into()),
            };
            body["metadata"]["name"] = self.name.into();
        }
        let force = if words.contains(&"force") {
            "&force=true"
        } else {
            ""
        };
        let line = format!("{verb} {path}?fieldManager={manager}{force} {body}");
        send(self.server, &line, "").await
    }

    /// How orc's answer differs.
    async fn replay(&mut self, line: &str) -> Vec<String> {
        let [request, body, code, answer] = Vec::from_iter(line.split('\t')).try_into().unwrap();
        let answer: Value = answer.parse().unwrap();
        self.server.clock.advance(Duration::from_secs(1));
        let response = self.write(request, body.parse().unwrap()).await;
        let message = text(&response.body, "message");
        if response.code.to_string() != code || answer.as_str().is_some_and(|text| text != message)
        {
            return vec![format!(
                "answers {} {message:?}, not {code} {answer}",
                response.code
            )];
        }
        let Some(changes) = answer.as_array() else {
            return Vec::new();
        };
        for change in changes {
            edit(
                &mut self.expected,
                change[0].as_str().unwrap(),
                change.get(1),
            );
        }
        let path = format!("{}/{}", self.collection(self.version), self.name);
        let object = self.get(&path).await;
        let mut lines = describe("", [Some(&self.expected), Some(&state(&object))]);
        // Only a client that sends other times can change nothing else.
        if changes.is_empty() && object != self.previous && !body.contains("managedFields") {
            lines.push("is written without a change".to_owned());
        }
        self.previous = object;
        lines
    }
}

#[tokio::test]
async fn manages_fields_as_kube_apiserver_does() {
    let read = |path: &str| std::fs::read_to_string(Path::new(DIRECTORY).join(path)).unwrap();
    let recording =
        read(&std::env::var("APPLY_ANSWERS").unwrap_or_else(|_| "apply.txt".to_owned()));
    let known = read("apply-differences.txt");
    let known = known
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let (known, server) = (RegexSet::new(known).unwrap(), server().await);
    let mut sections = recording.split("\n=== ");
    for definition in sections.next().unwrap().lines() {
        let create = "POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        let response = send(&server, &definition.replacen("DEFINE", create, 1), "").await;
        assert_eq!(response.code, 201, "{}", response.body);
    }
    let (mut count, mut differences) = (0, Vec::new());
    for section in sections {
        let mut lines = section.lines();
        let header = Vec::from_iter(lines.next().unwrap().split(' '));
        let [name, kind, plural, version] = header.try_into().unwrap();
        let mut sequence = Sequence {
            server: &server,
            name,
            kind,
            plural,
            version,
            expected: json!({}),
            previous: Value::Null,
        };
        count += 1;
        for (step, line) in (1..).zip(lines) {
            let mut found = sequence.replay(line).await;
            found.retain(|difference| !known.is_match(&format!("{kind} {difference}")));
            if !found.is_empty() {
                differences.push(format!(
                    "=== {name} {kind}, step {step}: {line:.300}\n{}",
                    found.join("\n")
                ));
                break;
            }
        }
    }
    let summary = format!("{} of {count} sequences differ", differences.len());
    assert!(
        count > 0 && differences.is_empty(),
        "\n{}\n{summary}",
        differences.join("\n")
    );
    println!("{summary}");
}
