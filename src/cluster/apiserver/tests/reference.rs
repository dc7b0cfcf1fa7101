//! Replays the answers of a real kube-apiserver to variants of valid objects. `tests/compat/README.md` has the format.

use std::collections::BTreeMap;
use std::sync::Arc;

use orc_apiserver::{LocalObjects, Settings};
use orc_base::Time;
use orc_base::clock::FakeClock;
use orc_kube::user::User;
use orc_kube::{Object, Objects as _, Patch, Result, Scope, Target, WriteOptions, kinds};
use orc_store::{Limits, MemoryStore};
use serde_json::{Value, json};

const DIRECTORY: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../../tests/compat/kubernetes"
);
const VOLATILE: [&str; 5] = [
    "controller-uid",
    "/nodePort",
    "/healthCheckNodePort",
    "/clusterIP",
    "/clusterIPs/0",
];

type Leaves = BTreeMap<String, Value>;

fn as_user(dry_run: bool) -> WriteOptions {
    WriteOptions {
        dry_run,
        user: Some(User::new("admin", &["system:masters".to_owned()])),
        ..WriteOptions::by("test")
    }
}

async fn create(objects: &LocalObjects, value: &Value, options: &WriteOptions) -> Result<Object> {
    let object = Object::from_value(value.clone()).unwrap();
    let kind = kinds::by_kind(object.api_version(), object.kind()).unwrap();
    Ok(objects
        .create(
            &Scope::namespaced(kind, if kind.namespaced { "default" } else { "" }),
            object,
            options,
        )
        .await?
        .object)
}

async fn cluster() -> LocalObjects {
    let clock = Arc::new(FakeClock::at(Time::from_secs(1_000_000_000)));
    let objects = LocalObjects::new(
        Arc::new(MemoryStore::new(Limits::default())),
        clock,
        Settings::default(),
    );
    for kind in ["Namespace", "ServiceAccount"] {
        let object = json!({ "apiVersion": "v1", "kind": kind, "metadata": { "name": "default" }, "automountServiceAccountToken": false });
        create(&objects, &object, &as_user(false)).await.unwrap();
    }
    objects
}

fn leaves(pointer: String, value: &Value, found: &mut Leaves) {
    match value {
        Value::Null => {}
        Value::Object(map) => map.iter().for_each(|(key, item)| {
            leaves(format!("{pointer}/{}", key.replace('/', "~1")), item, found);
        }),
        Value::Array(items) if !items.is_empty() => items
            .iter()
            .enumerate()
            .for_each(|(index, item)| leaves(format!("{pointer}/{index}"), item, found)),
        _ if VOLATILE.iter().any(|end| pointer.ends_with(end)) => {
            found.insert(pointer, "*".into());
        }
        _ => drop(found.insert(pointer, value.clone())),
    }
}

fn content_leaves(object: &Value) -> Leaves {
    let mut found = Leaves::new();
    for (key, value) in object.as_object().unwrap() {
        if !["apiVersion", "kind", "metadata", "status"].contains(&key.as_str()) {
            leaves(format!("/{key}"), value, &mut found);
        }
    }
    found
}

fn mutate(seed: &Value, pointer: &str, value: &Value) -> Value {
    try_mutate(seed, pointer, value).unwrap()
}

fn try_mutate(seed: &Value, pointer: &str, value: &Value) -> Option<Value> {
    let operation = match seed.pointer(pointer) {
        _ if value.is_null() => "remove",
        Some(_) => "replace",
        None => "add",
    };
    let (mut sent, patch) = (
        seed.clone(),
        json!({ "op": operation, "path": pointer, "value": value }),
    );
    json_patch::patch(&mut sent, &[serde_json::from_value(patch).unwrap()]).ok()?;
    Some(sent)
}

/// How orc's answer differs, one line for each field.
async fn compare(
    objects: &LocalObjects,
    sent: &Value,
    variant: &str,
    changes: Option<Leaves>,
) -> Vec<String> {
    let kind = sent["kind"].as_str().unwrap();
    match (create(objects, sent, &as_user(true)).await, changes) {
        (Err(_), None) => Vec::new(),
        (Ok(_), None) => vec![format!("{kind} accepts {variant}")],
        (Err(status), Some(_)) => vec![format!("{kind} refuses {variant}: {}", status.message())],
        (Ok(stored), Some(changes)) => {
            let (mut expected, actual) =
                (content_leaves(sent), content_leaves(&stored.into_value()));
            expected.extend(changes);
            let keys = expected
                .keys()
                .chain(actual.keys().filter(|key| !expected.contains_key(*key)));
            Vec::from_iter(keys.filter_map(|key| {
                let [expected, actual] =
                    [&expected, &actual].map(|leaves| leaves.get(key).unwrap_or_default());
                (expected != actual)
                    .then(|| format!("{kind} stores {key}={actual}, not {expected}, for {variant}"))
            }))
        }
    }
}

async fn compare_update(
    objects: &LocalObjects,
    stored: &Object,
    pointer: &str,
    value: &Value,
    is_immutable: bool,
) -> Option<String> {
    let kind = stored.kind();
    let target = Target::for_object(kinds::by_kind(stored.api_version(), kind).unwrap(), stored);
    let result = match try_mutate(&stored.clone().into_value(), pointer, value) {
        Some(sent) => objects
            .update(&target, Object::from_value(sent).unwrap(), &as_user(true))
            .await
            .map_err(|status| status.message().to_owned()),
        None => Err("the stored object lacks this field".to_owned()),
    };
    match result {
        Ok(_) => is_immutable.then(|| format!("{kind} updates {pointer}={value}")),
        Err(error) => (!is_immutable).then(|| format!("{kind} keeps {pointer}={value}: {error}")),
    }
}

#[tokio::test]
async fn accepts_and_stores_what_kube_apiserver_does() {
    let read = |name| std::fs::read_to_string(format!("{DIRECTORY}/{name}")).unwrap();
    let (objects, mut seed, mut defaults, mut differences) =
        (cluster().await, Value::Null, Leaves::new(), Vec::new());
    let mut existing = None;
    for line in read("answers.txt").lines() {
        if let Some(header) = line.strip_prefix("=== ") {
            (seed, defaults) = serde_json::from_str(header).unwrap();
            differences.extend(compare(&objects, &seed, "the seed", Some(defaults.clone())).await);
            let other = cluster().await;
            existing = create(&other, &seed, &as_user(false))
                .await
                .ok()
                .map(|stored| (other, stored));
            continue;
        }
        let columns = Vec::from_iter(line.split('\t'));
        let pointer = columns[0];
        for [values, answer] in columns[1..].as_chunks().0 {
            let (is_immutable, answer) = (
                answer.ends_with(" immutable"),
                answer.trim_end_matches(" immutable"),
            );
            let changes = (answer != "refused").then(|| {
                let (added, dropped): (Leaves, Vec<String>) =
                    serde_json::from_str(&answer.replace("\"@", &format!("\"{pointer}"))).unwrap();
                Leaves::from_iter(
                    defaults
                        .clone()
                        .into_iter()
                        .filter(|(key, _)| !dropped.contains(key))
                        .chain(added),
                )
            });
            for value in serde_json::from_str::<Vec<Value>>(values).unwrap() {
                if let Some((other, stored)) = existing.as_ref().filter(|_| changes.is_some()) {
                    differences
                        .extend(compare_update(other, stored, pointer, &value, is_immutable).await);
                }
                differences.extend(
                    compare(
                        &objects,
                        &mutate(&seed, pointer, &value),
                        &format!("{pointer}={value}"),
                        changes.clone(),
                    )
                    .await,
                );
            }
        }
    }
    for pattern in read("differences.txt")
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let (regex, count) = (regex::Regex::new(pattern).unwrap(), differences.len());
        differences.retain(|line| !regex.is_match(line));
        if differences.len() == count {
            differences.push(format!("unused pattern {pattern}"));
        }
    }
    assert!(differences.is_empty(), "\n{}", differences.join("\n"));
}

/// A write without a user stores an object as earlier releases did.
#[tokio::test]
async fn updates_leave_the_form_of_stored_specs() {
    let objects = cluster().await;
    let spec = json!({
        "containers": [{ "name": "c", "image": "i", "tty": false, "env": [{ "name": "A", "value": "" }] }],
        "hostNetwork": false, "tolerations": [], "os": { "name": "plan9" },
        "volumes": [{ "name": "v", "image": { "reference": "i" } }],
    });
    let template = json!({ "metadata": { "labels": { "k": "v" } }, "spec": spec });
    let set = json!({ "selector": { "matchLabels": { "k": "v" } }, "template": template });
    for (kind, spec, prefix) in [
        (&kinds::POD, spec, "/spec"),
        (&kinds::STATEFUL_SET, set, "/spec/template/spec"),
    ] {
        let manifest = json!({ "apiVersion": kind.api_version(), "kind": kind.kind, "metadata": { "name": "a" }, "spec": spec });
        create(&objects, &manifest, &as_user(true))
            .await
            .unwrap_err();
        let stored = create(&objects, &manifest, &WriteOptions::by("test"))
            .await
            .unwrap();
        let (target, stored) = (Target::for_object(kind, &stored), stored.into_value());
        let applied = objects
            .patch(&target, &Patch::Apply(manifest), &as_user(false))
            .await
            .unwrap()
            .object;
        assert_eq!(
            (applied.get(&["spec"]), applied.generation()),
            (&stored["spec"], 1)
        );
        let changed = mutate(
            &applied.into_value(),
            &format!("{prefix}/containers/0/image"),
            &"j".into(),
        );
        let sent = Object::from_value(mutate(
            &changed,
            &format!("{prefix}/hostNetwork"),
            &Value::Null,
        ))
        .unwrap();
        assert_eq!(
            objects
                .update(&target, sent, &as_user(false))
                .await
                .unwrap()
                .object
                .get(&["spec"]),
            &changed["spec"]
        );
    }
}
