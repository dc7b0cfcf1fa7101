//! What a project asks of a cluster, and what deploying it does there.
//!
//! A case in `testdata/stack.txt` is a title after `===`, a Compose file, and after `>>>` what comes of it:
//! warnings, then what is made, without what is as always. `BLESS=1` writes the file anew; read the
//! difference.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use orc_base::clock::SystemClock;
use orc_host::container::Content;
use orc_host::fake::cluster::FakeCluster;
use orc_host::swarm::{InitSpec, Membership, ServiceSpec, Services};
use serde_json::{Map, Value, json};

use super::support::{load_with, options};
use crate::converge::{Observer, OperationEvent, Phase};
use crate::output::render::document;
use crate::stack::contents::{Contents, File};
use crate::stack::deploy::{Options, deploy, remove};
use crate::stack::lower::{Given, lower};
use crate::stack::model::Stack;
use crate::stack::settle::{Until, settle};

fn goldens() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/stack.txt")
}

/// What stands in the files of the cases.
fn contents(text: &str) -> Contents {
    let content = |text: &str| Content(text.into());
    let mut all = Contents::default();
    for key in ["settings", "page"] {
        all.configs.insert(key.into(), content(key));
    }
    for key in ["password", "token"] {
        all.secrets.insert(key.into(), content(key));
    }
    if text.contains("app.py") {
        let file = File {
            content: content("print()"),
            mode: 0o755,
            uid: 1000,
            gid: 1000,
        };
        all.files.insert("/home/demo/app.py".into(), file);
    }
    all
}

fn stack(text: &str) -> orc_base::Result<Stack> {
    let images = BTreeMap::from([("built".to_owned(), "demo-built:1a2b".to_owned())]);
    let given = Given {
        semantics: crate::stack::model::Semantics::Swarm,
        contents: &contents(text),
        images: &images,
    };
    let files = [("app.py", "print()")];
    let project = load_with(text, &files, &options()).unwrap().project;
    lower(&project, given)
}

/// A value without what is as always.
fn brief(value: Value, usual: &Value) -> Value {
    let Value::Object(fields) = value else {
        return value;
    };
    let said = fields.into_iter().filter_map(|(field, value)| {
        let usual = usual.get(&field).unwrap_or(&Value::Null);
        match value == *usual {
            true => None,
            false => Some((field, brief(value, usual))),
        }
    });
    Value::Object(said.collect())
}

/// Whether somebody said anything.
fn is_said(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::Array(items) => !items.is_empty(),
        Value::Object(map) => !map.is_empty(),
        Value::String(text) => !text.is_empty(),
        Value::Number(_) | Value::Bool(true) => true,
    }
}

/// Items of lists have no fields that say nothing.
fn said(value: Value) -> Value {
    match value {
        Value::Array(items) => items.into_iter().map(said).collect(),
        Value::Object(map) => map
            .into_iter()
            .filter(|(_, value)| is_said(value))
            .map(|(key, value)| (key, said(value)))
            .collect::<Map<_, _>>()
            .into(),
        other => other,
    }
}

/// A service; `whole` with the labels and the network that all have.
fn service(spec: &ServiceSpec, whole: bool) -> String {
    let usual = serde_json::to_value(ServiceSpec::default()).unwrap();
    let mut json = said(brief(serde_json::to_value(spec).unwrap(), &usual));
    if !whole {
        json["labels"] = Value::Null;
        let container = &mut json["task"]["container"];
        if let Some(labels) = container["labels"].as_object_mut() {
            labels.retain(|key, _| !key.starts_with("com.docker") || key.ends_with("depends_on"));
        }
        if container["networks"] == json!([{"gateway_priority": 0, "network": "demo_default"}]) {
            container["networks"] = Value::Null;
        }
        json = said(json);
    }
    document(&json).unwrap()
}

fn result(text: &str, whole: bool) -> String {
    let stack = match stack(text) {
        Ok(stack) => stack,
        Err(error) => return format!("error: {error}\n"),
    };
    let mut all = String::new();
    for (word, texts) in [("warning", &stack.warnings), ("apart", &stack.apart)] {
        all.extend(texts.iter().map(|text| format!("{word}: {text}\n")));
    }
    for network in stack
        .networks
        .iter()
        .filter(|one| whole || one.name != "demo_default")
    {
        let json = said(serde_json::to_value(network).unwrap());
        all += &format!("--- network\n{}", document(&json).unwrap());
    }
    for source in &stack.sources {
        let content = String::from_utf8_lossy(&source.spec.data.0).into_owned();
        let json = json!({"name": source.spec.name, "content": content});
        all += &format!("--- {:?}\n{}", source.kind, document(&json).unwrap());
    }
    for spec in &stack.services {
        all += &format!("--- service\n{}", service(spec, whole));
    }
    all
}

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "golden files are files of the repository"
)]
fn every_case_is_as_its_golden_file_says() {
    let text = std::fs::read_to_string(goldens()).unwrap();
    let (mut blessed, mut wrong) = (Vec::new(), Vec::new());
    for (index, case) in text.split("=== ").skip(1).enumerate() {
        let (head, expected) = case.split_once(">>>\n").unwrap_or((case, ""));
        let (title, compose) = head.split_once('\n').unwrap();
        let found = result(&format!("name: demo\n{compose}"), index == 0);
        if found.trim() != expected.trim() {
            wrong.push(format!("{title}\n{found}"));
        }
        blessed.push(format!("=== {}\n>>>\n{found}", head.trim_end()));
    }
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(goldens(), blessed.join("\n")).unwrap();
    } else {
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }
}

/// What was told, in order.
#[derive(Default)]
struct Told(Mutex<Vec<String>>);

impl Observer for Told {
    fn event(&self, event: OperationEvent) {
        if event.phase == Phase::Done {
            let line = format!("{} {}", event.subject, event.text);
            self.0.lock().unwrap().push(line);
        }
    }
}

async fn cluster() -> FakeCluster {
    let cluster = FakeCluster::new(Arc::new(SystemClock));
    cluster.init(&InitSpec::default()).await.unwrap();
    cluster
}

async fn deployed(cluster: &FakeCluster, text: &str, options: Options) -> Vec<String> {
    let told = Told::default();
    let stack = stack(&format!("name: demo\n{text}")).unwrap();
    deploy(&stack, cluster, options, &told).await.unwrap();
    told.0.into_inner().unwrap()
}

const SHOP: &str = "services:
  web: {image: nginx, depends_on: {db: {condition: service_started, restart: true}}}
  db: {image: redis, secrets: [password]}
secrets: {password: {environment: PASSWORD}}
";

#[tokio::test]
async fn only_what_changed_is_changed() {
    let cluster = cluster().await;
    let options = Options::default();
    assert_eq!(
        deployed(&cluster, SHOP, options).await,
        [
            "Network demo_default Created",
            "Secret demo_password Created",
            "Service demo_db Created",
            "Service demo_web Created",
        ]
    );
    let same = ["Service demo_db Unchanged", "Service demo_web Unchanged"];
    assert_eq!(deployed(&cluster, SHOP, options).await, same);
    // Who restarts with another service does so when that one is replaced.
    let other = SHOP.replace("redis", "redis:7");
    let both = ["Service demo_db Updated", "Service demo_web Updated"];
    assert_eq!(deployed(&cluster, &other, options).await, both);
    assert_eq!(deployed(&cluster, &other, options).await, same);
    let anew = Options {
        anew: true,
        ..options
    };
    assert_eq!(deployed(&cluster, &other, anew).await, both);
    assert_eq!(deployed(&cluster, &other, options).await, same);
    let names = ["demo_db", "demo_web"].map(str::to_owned);
    settle(&names, &cluster, Until::Steady, None, &Told::default())
        .await
        .unwrap();
}

#[tokio::test]
async fn what_is_gone_from_the_files_goes_when_asked() {
    let cluster = cluster().await;
    deployed(&cluster, SHOP, Options::default()).await;
    let alone = "services:\n  web: {image: nginx}\n";
    let kept = deployed(&cluster, alone, Options::default()).await;
    assert_eq!(kept, ["Service demo_web Updated"]);
    let prune = Options {
        prune: true,
        ..Options::default()
    };
    assert_eq!(
        deployed(&cluster, alone, prune).await,
        [
            "Service demo_web Unchanged",
            "Service demo_db Removed",
            "Secret demo_password Removed",
        ]
    );
    let told = Told::default();
    remove("demo", &cluster, &told).await.unwrap();
    assert_eq!(
        told.0.into_inner().unwrap(),
        ["Service demo_web Removed", "Network demo_default Removed"]
    );
    let error = remove("demo", &cluster, &Told::default()).await;
    assert_eq!(
        error.unwrap_err().to_string(),
        "nothing found in stack: demo"
    );
}

#[tokio::test]
async fn a_secret_with_another_content_is_another_secret() {
    let cluster = cluster().await;
    let mut first = stack(&format!("name: demo\n{SHOP}")).unwrap();
    let told = Told::default();
    let source = async |stack: &Stack| {
        let specs = deploy(stack, &cluster, Options::default(), &told).await;
        let specs = specs.unwrap();
        specs[0].task.secrets[0].source.clone()
    };
    assert_eq!(source(&first).await, "demo_password");
    let old = first.clone();
    first.sources[0].spec.data = Content("new".into());
    assert_eq!(source(&first).await, "demo_password.v2");
    assert_eq!(source(&first).await, "demo_password.v2");
    // And the way back is no third one.
    assert_eq!(source(&old).await, "demo_password");
    first.sources[0].is_fixed = true;
    let error = deploy(&first, &cluster, Options::default(), &told).await;
    assert!(error.unwrap_err().to_string().contains("sets a fixed name"));
    assert_eq!(cluster.list_services().await.unwrap().len(), 2);
}
