//! HTTP-level tests with requests that kubectl would not send: malformed, oversized, too many or
//! unauthenticated.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{Method, Request};
use orc_apiserver::auth::authenticator::Authenticator;
use orc_apiserver::auth::jwt::Keys;
use orc_apiserver::server::service::Service;
use orc_apiserver::server::state::ServerDeps;
use orc_apiserver::{LocalObjects, Settings};
use orc_base::clock::FakeClock;
use orc_base::{Error, Time};
use orc_kube::credentials::{self, Credential, Role};
use orc_kube::kinds::NAMESPACE;
use orc_kube::pki::peer::Peer;
use orc_kube::pki::trust::PeerCheck;
use orc_kube::{MAX_BYTES, Object, Objects, Scope, WriteOptions};
use orc_store::{Limits, MemoryStore};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::cluster::FakeNode;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

pub(crate) struct Server {
    pub(crate) service: Arc<Service>,
    pub(crate) objects: Arc<LocalObjects>,
    pub(crate) clock: Arc<FakeClock>,
    audit: Arc<Mutex<Vec<String>>>,
    removed: Arc<Mutex<bool>>,
}

pub(crate) fn admin() -> Peer {
    Peer {
        common_name: "admin".to_owned(),
        organizations: vec!["system:masters".to_owned()],
        node: None,
        serial: "01".to_owned(),
        not_before: Time::EPOCH,
        not_after: Time::from_secs(4_000_000_000),
    }
}

pub(crate) async fn server() -> Server {
    let clock = Arc::new(FakeClock::at("2026-11-21T12:00:00Z".parse().unwrap()));
    let store = Arc::new(MemoryStore::new(Limits::default()));
    let objects = LocalObjects::new(store, clock.clone(), Settings::default());
    let objects = Arc::new(objects);
    let namespace = Object::new("v1", "Namespace", "", "default");
    let options = WriteOptions::by("test");
    let scope = Scope::all(&NAMESPACE);
    objects.create(&scope, namespace, &options).await.unwrap();
    let audit = Arc::new(Mutex::new(Vec::new()));
    let removed = Arc::new(Mutex::new(false));
    let (lines, is_removed) = (audit.clone(), removed.clone());
    let gate: PeerCheck = Arc::new(move |_| match *is_removed.lock() {
        true => Err(Error::denied("removed")),
        false => Ok(()),
    });
    let keys = Keys::load([Keys::generate().unwrap().as_slice()]).unwrap();
    let service = Service::new(ServerDeps {
        objects: objects.clone(),
        authenticator: Authenticator::new(objects.clone(), keys, gate, clock.clone()),
        node_streams: Arc::new(FakeNode),
        usage: Arc::new(FakeNode),
        aggregator: orc_apiserver::aggregation::Aggregator::new(objects.clone(), None),
        clock: clock.clone(),
        audit: Box::new(move |line| lines.lock().push(line.to_string())),
        ready: Box::new(|| Err(Error::unavailable("no leader"))),
        metrics: Arc::new(|| orc_base::metrics::encode(orc_apiserver::metrics::METRICS)),
        kubelets: Box::new(|_, _| Box::pin(async { Ok("up 1\n".to_owned()) })),
        max_watches: 3,
    });
    Server {
        service,
        objects,
        clock,
        audit,
        removed,
    }
}

type HttpResponse =
    hyper::Response<http_body_util::combinators::UnsyncBoxBody<Bytes, std::convert::Infallible>>;

impl Server {
    async fn call(&self, request: Request<Full<Bytes>>, peer: Option<Peer>) -> (u16, Value) {
        let response = self.service.handle(request, peer).await;
        let code = response.status().as_u16();
        let bytes = response.into_body().collect().await.unwrap().to_bytes();
        let text = String::from_utf8_lossy(&bytes).into_owned();
        (
            code,
            serde_json::from_slice(&bytes).unwrap_or(Value::String(text)),
        )
    }

    async fn get(&self, path: &str) -> (u16, Value) {
        self.call(request(Method::GET, path, "", ""), Some(admin()))
            .await
    }

    async fn send(&self, method: Method, path: &str, media_type: &str, body: &str) -> (u16, Value) {
        let request = request(method, path, media_type, body);
        self.call(request, Some(admin())).await
    }

    async fn watch(&self, query: &str) -> HttpResponse {
        let path = format!("{CONFIG_MAPS}?watch=true&{query}");
        let request = request(Method::GET, &path, "", "");
        self.service.handle(request, Some(admin())).await
    }
}

fn request(method: Method, path: &str, media_type: &str, body: &str) -> Request<Full<Bytes>> {
    Request::builder()
        .method(method)
        .uri(path)
        .header("content-type", media_type)
        .header("user-agent", "test/1")
        .body(Full::new(Bytes::from(body.to_owned())))
        .unwrap()
}

fn config_map(name: &str) -> String {
    json!({ "metadata": { "name": name }, "data": { "a": "b" } }).to_string()
}

#[tokio::test]
async fn clients_without_json_get_protobuf_or_yaml() {
    use orc_apiserver::protobuf::decode;
    const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
    let server = server().await;
    let body = r#"{"metadata": {"name": "a"}, "data": {"a": "yes", "b": "0644", "c": " x\n"}}"#;
    server
        .send(Method::POST, CONFIG_MAPS, "application/json", body)
        .await;
    let get = async |path: &str, accept: &str| {
        let mut request = request(Method::GET, path, "", "");
        request
            .headers_mut()
            .insert("accept", accept.parse().unwrap());
        let (head, mut body) = server
            .service
            .handle(request, Some(admin()))
            .await
            .into_parts();
        assert!(
            head.headers["content-type"]
                .to_str()
                .unwrap()
                .starts_with(accept),
            "{path}"
        );
        body.frame().await.unwrap().unwrap().into_data().unwrap()
    };
    for (path, pointer) in [
        (CONFIG_MAPS, "/items/0/data"),
        (&format!("{CONFIG_MAPS}/a"), ""),
        (&format!("{CONFIG_MAPS}/b"), "/message"),
        ("/api", "/versions"),
        ("/apis", "/groups/0/name"),
    ] {
        let (_, expected) = server.get(path).await;
        let decoded = decode::object(&get(path, PROTOBUF).await).unwrap();
        assert_eq!(
            decoded.pointer(pointer).unwrap(),
            expected.pointer(pointer).unwrap()
        );
        let yaml = get(path, "application/yaml").await;
        assert_eq!(
            orc_kube::json::from_yaml(str::from_utf8(&yaml).unwrap()).unwrap(),
            expected
        );
    }
    let frame = get(&format!("{CONFIG_MAPS}?watch=true"), PROTOBUF).await;
    assert_eq!(frame[..4], (frame.len() as u32 - 4).to_be_bytes());
    assert!(frame[4..].starts_with(b"\x0a\x05ADDED\x12"));
    assert!(frame.ends_with(&get(&format!("{CONFIG_MAPS}/a"), PROTOBUF).await));
}

#[tokio::test]
async fn anonymous_users_only_reach_health_and_version() {
    let server = server().await;
    for (path, code) in [
        ("/livez", 200),
        ("/readyz", 503),
        ("/version", 200),
        ("/api", 403),
        ("/openapi/v3", 403),
        ("/api/v1/namespaces", 403),
        ("/metrics", 403),
        ("/nope", 403),
    ] {
        let req = request(Method::GET, path, "", "");
        let (status, body) = server.call(req, None).await;
        assert_eq!(status, code, "{path}: {body}");
    }
    for header in ["Bearer wrong", "Basic YTpi", "Bearer "] {
        let mut req = request(Method::GET, "/livez", "", "");
        req.headers_mut()
            .insert("authorization", header.parse().unwrap());
        // An invalid token is rejected even on a public path, and even with a valid client certificate.
        let (status, body) = server.call(req, Some(admin())).await;
        assert_eq!(
            (status, body["message"].as_str()),
            (401, Some("Unauthorized"))
        );
    }
}

#[tokio::test]
async fn origin_and_impersonation_headers() {
    let server = server().await;
    for (name, value, peer, expected) in [
        ("origin", "https://example.com", Some(admin()), 200),
        ("impersonate-user", "jane", Some(admin()), 403),
        ("impersonate-group", "system:nodes", Some(admin()), 400),
        ("impersonate-user", "jane", None, 403),
    ] {
        let mut req = request(Method::GET, CONFIG_MAPS, "", "");
        req.headers_mut().insert(name, value.parse().unwrap());
        let (code, response) = server.call(req, peer).await;
        assert_eq!(code, expected, "{name}: {response}");
    }
    let mut anonymous = request(Method::GET, "/version", "", "");
    anonymous
        .headers_mut()
        .insert("origin", "null".parse().unwrap());
    assert_eq!(server.call(anonymous, None).await.0, 403);
}

#[tokio::test]
async fn rejects_malformed_requests() {
    let server = server().await;
    let too_deep = format!("{}{}", "[".repeat(200), "]".repeat(200));
    let too_large = " ".repeat(MAX_BYTES + 1);
    let json = "application/json";
    let object_path = format!("{CONFIG_MAPS}/a");
    for (method, path, media_type, body, code) in [
        (
            Method::GET,
            "/api/v1/namespaces/a%2fb/configmaps",
            "",
            "",
            400,
        ),
        (
            Method::GET,
            "/api/v1/namespaces/default/configmaps/..",
            "",
            "",
            400,
        ),
        (Method::GET, "/api/v1/nonsense", "", "", 404),
        (Method::GET, "/api/v1/configmaps/a", "", "", 404),
        (Method::GET, "/api/v1/namespaces/default/nodes", "", "", 404),
        (Method::GET, "/apis/nope/v1/things", "", "", 404),
        (Method::GET, &format!("{object_path}/status"), "", "", 404),
        (Method::PUT, CONFIG_MAPS, json, "{}", 405),
        (Method::POST, CONFIG_MAPS, "text/plain", "x", 415),
        (Method::POST, CONFIG_MAPS, json, "{", 400),
        (Method::POST, CONFIG_MAPS, json, "[]", 400),
        (Method::POST, CONFIG_MAPS, json, &too_deep, 400),
        (Method::POST, CONFIG_MAPS, json, &too_large, 413),
        (
            Method::POST,
            CONFIG_MAPS,
            json,
            r#"{"kind":"Secret","metadata":{"name":"a"}}"#,
            400,
        ),
        (
            Method::POST,
            CONFIG_MAPS,
            json,
            r#"{"apiVersion":"v2","metadata":{"name":"a"}}"#,
            400,
        ),
        (
            Method::POST,
            CONFIG_MAPS,
            json,
            r#"{"metadata":{"name":"a","namespace":"other"}}"#,
            400,
        ),
        (
            Method::POST,
            CONFIG_MAPS,
            json,
            r#"{"metadata":{"name":"../a"}}"#,
            422,
        ),
        (
            Method::POST,
            CONFIG_MAPS,
            "application/vnd.kubernetes.protobuf",
            "k8s\0\u{1}",
            400,
        ),
        (
            Method::PUT,
            &object_path,
            json,
            r#"{"metadata":{"name":"b"}}"#,
            400,
        ),
        (Method::PATCH, &object_path, json, "{}", 415),
        (
            Method::PATCH,
            &object_path,
            "application/apply-patch+yaml",
            "{}",
            400,
        ),
        (
            Method::PATCH,
            &format!("{object_path}?force=true"),
            "application/merge-patch+json",
            "{}",
            400,
        ),
        (Method::DELETE, &object_path, json, r#"{"kind":"Pod"}"#, 400),
        (
            Method::GET,
            &format!("{CONFIG_MAPS}?labelSelector=a%20in"),
            "",
            "",
            400,
        ),
        (
            Method::GET,
            &format!("{CONFIG_MAPS}?watch=perhaps"),
            "",
            "",
            400,
        ),
    ] {
        let (status, response) = server.send(method.clone(), path, media_type, body).await;
        assert_eq!(status, code, "{method} {path}: {response}");
        assert_eq!(response["kind"], "Status", "{method} {path}: {response}");
        assert_eq!(response["code"], code, "{method} {path}: {response}");
    }
    let mut req = request(Method::GET, CONFIG_MAPS, "", "");
    req.headers_mut()
        .insert("accept", "text/html".parse().unwrap());
    assert_eq!(server.call(req, Some(admin())).await.0, 406);
    assert_eq!(server.get("/livez").await.0, 200);
}

#[tokio::test]
async fn oversized_json_patches_are_rejected() {
    let server = server().await;
    let json = "application/json";
    server
        .send(Method::POST, CONFIG_MAPS, json, &config_map("a"))
        .await;
    let object_path = format!("{CONFIG_MAPS}/a");
    let test = json!({ "op": "test", "path": "/data/a", "value": "b" });
    let many = Value::Array(vec![test; 10_001]).to_string();
    let double = json!({ "op": "copy", "from": "/data", "path": "/data/x" });
    let grow = Value::Array(vec![double; 60]).to_string();
    for bomb in [many, grow] {
        let media_type = "application/json-patch+json";
        let (code, response) = server
            .send(Method::PATCH, &object_path, media_type, &bomb)
            .await;
        assert!((400..=422).contains(&code), "{response}");
        assert!(response.to_string().len() < 2000);
    }
    let (_, current) = server.get(&object_path).await;
    assert_eq!(current["data"], json!({ "a": "b" }));
}

#[tokio::test]
async fn lists_support_pagination_and_tables() {
    let server = server().await;
    for name in ["a", "b", "c"] {
        let body = config_map(name);
        let created = server.send(Method::POST, CONFIG_MAPS, "application/json", &body);
        assert_eq!(created.await.0, 201);
    }
    let (_, first) = server.get(&format!("{CONFIG_MAPS}?limit=2")).await;
    assert_eq!(first["kind"], "ConfigMapList");
    assert_eq!(first["metadata"]["remainingItemCount"], 1);
    let token = first["metadata"]["continue"].as_str().unwrap();
    let (_, rest) = server
        .get(&format!("{CONFIG_MAPS}?limit=2&continue={token}"))
        .await;
    assert_eq!(rest["items"][0]["metadata"]["name"], "c");
    assert_eq!(
        rest["metadata"]["resourceVersion"],
        first["metadata"]["resourceVersion"]
    );
    for (accept, kind, pointer) in [
        (
            "application/json;as=Table;g=meta.k8s.io;v=v1",
            "Table",
            "/rows/2/object/metadata/name",
        ),
        (
            "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1",
            "PartialObjectMetadataList",
            "/items/2/metadata/name",
        ),
    ] {
        let mut req = request(Method::GET, CONFIG_MAPS, "", "");
        req.headers_mut().insert("accept", accept.parse().unwrap());
        let (_, response) = server.call(req, Some(admin())).await;
        assert_eq!(response["kind"], kind);
        assert_eq!(response.pointer(pointer).unwrap(), "c");
    }
    let (code, deleted) = server.send(Method::DELETE, CONFIG_MAPS, "", "").await;
    assert_eq!((code, deleted["items"].as_array().unwrap().len()), (200, 3));
    let audit = server.audit.lock().clone();
    assert_eq!(audit[0], "201 \"admin\" create configmaps default/");
    assert_eq!(
        audit[3],
        "200 \"admin\" deletecollection configmaps default/"
    );
    assert_eq!(audit.len(), 4);
}

#[tokio::test]
async fn protobuf_watch_sends_events_that_are_ready_together() {
    let server = server().await;
    for name in ["a", "b"] {
        server
            .send(
                Method::POST,
                CONFIG_MAPS,
                "application/json",
                &config_map(name),
            )
            .await;
    }
    let mut watch = request(Method::GET, &format!("{CONFIG_MAPS}?watch=true"), "", "");
    watch.headers_mut().insert(
        "accept",
        "application/vnd.kubernetes.protobuf".parse().unwrap(),
    );
    let mut body = server
        .service
        .handle(watch, Some(admin()))
        .await
        .into_body();
    let mut events = 0;
    while events < 2 {
        let frame = body.frame().await.unwrap().unwrap().into_data().unwrap();
        events += frame.windows(5).filter(|bytes| bytes == b"ADDED").count();
    }
}

#[tokio::test]
async fn legacy_watch_path_selects_one_object() {
    let server = server().await;
    for name in ["a", "b"] {
        server
            .send(
                Method::POST,
                CONFIG_MAPS,
                "application/json",
                &config_map(name),
            )
            .await;
    }
    let watch = request(
        Method::GET,
        "/api/v1/watch/namespaces/default/configmaps/b",
        "",
        "",
    );
    let mut response = server.service.handle(watch, Some(admin())).await;
    assert_eq!(
        next_event(&mut response).await.unwrap()["object"]["metadata"]["name"],
        "b"
    );
}

async fn next_event(response: &mut HttpResponse) -> Option<Value> {
    let frame = response.body_mut().frame().await?.unwrap();
    let bytes = frame.into_data().unwrap();
    assert!(bytes.ends_with(b"\n"));
    Some(serde_json::from_slice(&bytes).unwrap())
}

#[tokio::test(start_paused = true)]
async fn watch_ends_at_its_timeout() {
    let server = server().await;
    let mut watch = server.watch("timeoutSeconds=5").await;
    server
        .send(
            Method::POST,
            CONFIG_MAPS,
            "application/json",
            &config_map("a"),
        )
        .await;
    let event = next_event(&mut watch).await.unwrap();
    assert_eq!(
        (&event["type"], &event["object"]["metadata"]["name"]),
        (&json!("ADDED"), &json!("a"))
    );
    assert_eq!(next_event(&mut watch).await, None);
    let mut old = server.watch("resourceVersion=999999").await;
    let event = next_event(&mut old).await;
    assert!(old.status() == 504 || event.is_none_or(|event| event["type"] == "ERROR"));
}

#[tokio::test(start_paused = true)]
async fn watch_ends_when_access_is_revoked() {
    let server = server().await;
    let mut watch = server.watch("").await;
    *server.removed.lock() = true;
    let started = tokio::time::Instant::now();
    let event = next_event(&mut watch).await.unwrap();
    assert_eq!(
        (&event["type"], &event["object"]["code"]),
        (&json!("ERROR"), &json!(401))
    );
    assert!(started.elapsed().as_secs() <= 30);
    assert_eq!(next_event(&mut watch).await, None);
}

#[tokio::test(start_paused = true)]
async fn watch_ends_when_its_file_is_revoked() {
    let server = server().await;
    let viewer = json!({
        "metadata": { "name": "viewer" },
        "rules": [{ "apiGroups": [""], "resources": ["configmaps"], "verbs": ["watch"] }],
    });
    create(
        &server,
        "/apis/rbac.authorization.k8s.io/v1/clusterroles",
        viewer,
    )
    .await;
    let role = Role {
        name: "viewer".into(),
        namespace: "default".into(),
    };
    for (role, organizations) in [(Some(role), Vec::new()), (None, admin().organizations)] {
        let file = Credential::new("ann", role, admin().not_after);
        credentials::register(&*server.objects, &file)
            .await
            .unwrap();
        let peer = Peer {
            common_name: file.subject(),
            organizations,
            ..admin()
        };
        let request = request(Method::GET, &format!("{CONFIG_MAPS}?watch=true"), "", "");
        let mut watch = server.service.handle(request, Some(peer)).await;
        assert_eq!(watch.status(), 200);
        credentials::revoke(&*server.objects, &file, Time::EPOCH)
            .await
            .unwrap();
        assert_eq!(next_event(&mut watch).await.unwrap()["object"]["code"], 401);
        assert_eq!(next_event(&mut watch).await, None);
    }
}

#[tokio::test]
async fn excess_watches_get_429() {
    let server = server().await;
    let open = [
        server.watch("").await,
        server.watch("").await,
        server.watch("").await,
    ];
    let refused = server.watch("").await;
    assert_eq!(refused.status(), 429);
    assert_eq!(refused.headers()["retry-after"], "1");
    assert_eq!(server.get(CONFIG_MAPS).await.0, 200);
    drop(open);
    assert_eq!(server.watch("").await.status(), 200);
    let mut last = server.watch("").await;
    server.service.stop();
    assert_eq!(next_event(&mut last).await, None);
}

async fn create(server: &Server, path: &str, body: Value) -> Value {
    let json = "application/json";
    let (code, response) = server
        .send(Method::POST, path, json, &body.to_string())
        .await;
    assert_eq!(code, 201, "{path}: {response}");
    response
}

#[tokio::test]
async fn bound_token_is_invalid_after_pod_deletion() {
    let server = server().await;
    let path_of = |plural: &str| format!("/api/v1/namespaces/default/{plural}");
    let accounts = path_of("serviceaccounts");
    create(
        &server,
        &accounts,
        json!({ "metadata": { "name": "robot" } }),
    )
    .await;
    let pod = json!({
        "metadata": { "name": "web" },
        "spec": { "serviceAccountName": "robot", "containers": [{ "name": "c", "image": "i" }] },
    });
    let pod = create(&server, &path_of("pods"), pod).await;
    let uid = pod["metadata"]["uid"].as_str().unwrap();
    let bound = |uid: &str| json!({ "spec": { "boundObjectRef": { "kind": "Pod", "name": "web", "uid": uid } } });
    let tokens = format!("{accounts}/robot/token");
    let wrong = bound("another").to_string();
    let (code, _) = server
        .send(Method::POST, &tokens, "application/json", &wrong)
        .await;
    assert_eq!(code, 409);
    let response = create(&server, &tokens, bound(uid)).await;
    let token = response["status"]["token"].as_str().unwrap().to_owned();
    assert_eq!(
        response["status"]["expirationTimestamp"],
        "2026-11-21T13:00:00Z"
    );

    let review = async |token: &str, audiences: Value| {
        let spec = json!({ "spec": { "token": token, "audiences": audiences } });
        let path = "/apis/authentication.k8s.io/v1/tokenreviews";
        create(&server, path, spec).await["status"].clone()
    };
    let review_status = review(&token, json!([])).await;
    assert_eq!(
        review_status["user"]["username"],
        "system:serviceaccount:default:robot"
    );
    let pod_name = &review_status["user"]["extra"]["authentication.kubernetes.io/pod-name"];
    assert_eq!(pod_name, &json!(["web"]));
    assert_eq!(
        review(&token, json!(["vault"])).await["authenticated"],
        false
    );
    assert_eq!(review("x.y.z", json!([])).await["authenticated"], false);

    let req = || {
        let mut req = request(Method::GET, CONFIG_MAPS, "", "");
        let value = format!("Bearer {token}").parse().unwrap();
        req.headers_mut().insert("authorization", value);
        server.call(req, None)
    };
    // It is authenticated, but has no role.
    assert_eq!(req().await.0, 403);
    let delete_path = format!("{}/web?gracePeriodSeconds=0", path_of("pods"));
    assert_eq!(
        server.send(Method::DELETE, &delete_path, "", "").await.0,
        200
    );
    assert_eq!(req().await.0, 401);
    assert_eq!(review(&token, json!([])).await["authenticated"], false);
}

#[tokio::test]
async fn subject_access_review_evaluates_other_users() {
    let server = server().await;
    let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
    for (user, groups, verb, resource, allowed) in [
        ("jane", json!([]), "list", "pods", false),
        ("jane", json!(["system:masters"]), "delete", "nodes", true),
        (
            "system:serviceaccount:default:robot",
            json!(["system:serviceaccounts", "system:authenticated"]),
            "get",
            "secrets",
            false,
        ),
        (
            "system:node:n1",
            json!(["system:nodes", "system:authenticated"]),
            "get",
            "secrets",
            false,
        ),
    ] {
        let attributes =
            json!({ "verb": verb, "resource": resource, "namespace": "default", "name": "x" });
        let spec = json!({ "user": user, "groups": groups, "resourceAttributes": attributes });
        let response = create(&server, path, json!({ "spec": spec })).await;
        assert_eq!(
            response["status"]["allowed"], allowed,
            "{user} {verb} {resource}"
        );
    }
}
