//! Tests of the calls on `/grpc`, in the order in which buildx makes them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use hyper::HeaderMap;
use orc_base::clock::SystemClock;
use orc_base::{Kind, Result};
use orc_docker_api::buildkit::{BuildKit, BuildProgress};
use orc_host::Images;
use orc_host::fake::FakeHost;
use orc_host::image::build::{BuildRequest, BuildSpec, ContextSource, DockerfileSource};

use crate::proto::control::{
    Backend, Definition, SolveRequest, SolveResponse, StatusRequest, StatusResponse,
};
use crate::proto::gateway::{self, PongResponse, ReturnRequest, RpcStatus};
use crate::{Service, frontend, llb};
use orc_grpc::{Channel, decode, encode};

const SOLVE: &str = "/moby.buildkit.v1.Control/Solve";
const STATUS: &str = "/moby.buildkit.v1.Control/Status";
const PING: &str = "/moby.buildkit.v1.frontend.LLBBridge/Ping";
const FRONTEND: &str = "/moby.buildkit.v1.frontend.LLBBridge/Solve";
const RETURN: &str = "/moby.buildkit.v1.frontend.LLBBridge/Return";

async fn connect() -> (FakeHost, Channel) {
    let host = FakeHost::new(Arc::new(SystemClock));
    let service = Service::new(Arc::new(host.clone()));
    let (client_io, server_io) = tokio::io::duplex(64 << 10);
    tokio::spawn(async move { service.serve_control(Box::new(server_io)).await });
    let (channel, driver) = Channel::connect(Box::new(client_io)).await.unwrap();
    tokio::spawn(driver);
    (host, channel)
}

fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs
        .iter()
        .map(|(key, value)| ((*key).into(), (*value).into()))
        .collect()
}

async fn call(channel: &Channel, method: &'static str, request: Bytes) -> Result<Bytes> {
    let mut headers = HeaderMap::new();
    headers.insert("buildkit-controlapi-buildid", "job".parse().unwrap());
    channel.unary(method, headers, request).await
}

fn job() -> SolveRequest {
    SolveRequest {
        reference: "job".into(),
        exporters: vec![Backend {
            kind: "moby".into(),
            attrs: map(&[("name", "app,app:2")]),
        }],
        ..SolveRequest::default()
    }
}

fn dockerfile(options: &[(&str, &str)]) -> gateway::SolveRequest {
    gateway::SolveRequest {
        frontend: "dockerfile.v0".into(),
        frontend_opt: map(options),
        ..Default::default()
    }
}

#[tokio::test]
async fn a_gateway_build_is_tagged_exported_and_reported() {
    let (host, channel) = connect().await;
    let gateway_calls = async {
        let pong: PongResponse = decode(call(&channel, PING, Bytes::new()).await?)?;
        assert!(pong.frontend_api_caps.iter().any(|cap| cap.id == "return"));
        call(&channel, FRONTEND, encode(&dockerfile(&[("label:a", "b")]))).await?;
        call(&channel, RETURN, Bytes::new()).await
    };
    // The gateway calls come first, and wait for their job.
    let (gateway_result, solved) =
        tokio::join!(gateway_calls, call(&channel, SOLVE, encode(&job())));
    gateway_result.unwrap();
    let response = decode::<SolveResponse>(solved.unwrap())
        .unwrap()
        .exporter_response;
    let image = host.inspect_image("app:2").await.unwrap();
    assert_eq!(image.config.labels["a"], "b");
    assert_eq!(response["containerimage.digest"], image.id);
    assert_eq!(
        response["image.name"],
        "docker.io/library/app,docker.io/library/app:2"
    );

    let request = encode(&StatusRequest {
        reference: "job".into(),
    });
    let updates = channel.call(STATUS, HeaderMap::new(), stream::iter([request]).boxed());
    let updates: Vec<Bytes> = updates.try_collect().await.unwrap();
    let completed: Vec<String> = (updates.into_iter())
        .flat_map(|update| decode::<StatusResponse>(update).unwrap().vertexes)
        .filter(|vertex| vertex.completed.is_some() && vertex.error.is_empty())
        .map(|vertex| vertex.name)
        .collect();
    let expected = [
        "[internal] load build definition from Dockerfile",
        "[1/1] FROM scratch",
        "exporting to image",
    ];
    assert_eq!(completed, expected);
}

#[tokio::test]
async fn error_returned_by_client_fails_the_job() {
    let (_, channel) = connect().await;
    let error = Some(RpcStatus {
        code: 2,
        message: "naïve\nfailure".into(),
        details: Vec::new(),
    });
    let returned = call(&channel, RETURN, encode(&ReturnRequest { error }));
    let (solved, returned) = tokio::join!(call(&channel, SOLVE, encode(&job())), returned);
    returned.unwrap();
    assert_eq!(solved.unwrap_err().to_string(), "naïve\nfailure");
}

#[tokio::test]
async fn rejects_llb_custom_frontends_and_unknown_methods() {
    let raw = SolveRequest {
        definition: Some(Definition {
            def: vec![Vec::new(); 3],
            metadata: BTreeMap::new(),
        }),
        ..job()
    };
    let custom = SolveRequest {
        frontend: "gateway.v0".into(),
        frontend_attrs: map(&[("source", "example/frontend")]),
        ..job()
    };
    for (request, expected) in [(raw, "LLB"), (custom, "`example/frontend`")] {
        let (_, channel) = connect().await;
        let error = call(&channel, SOLVE, encode(&request))
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(expected) && error.contains("only Dockerfiles"),
            "{error}"
        );
    }
    let (_, channel) = connect().await;
    let history = call(
        &channel,
        "/moby.buildkit.v1.Control/ListenBuildHistory",
        Bytes::new(),
    );
    assert_eq!(history.await.unwrap_err().kind(), Kind::Unsupported);
}

#[tokio::test]
async fn a_failed_step_has_its_log_and_its_exit_code() {
    let service = Service::new(Arc::new(FakeHost::new(Arc::new(SystemClock))));
    let spec = BuildSpec {
        dockerfile: DockerfileSource::Text {
            name: "Dockerfile".into(),
            text: "FROM scratch\nRUN echo said; exit 7\n".into(),
            ignore: None,
        },
        ..BuildSpec::default()
    };
    let request = BuildRequest {
        spec,
        archive: None,
        session: None,
    };
    let mut reports: Vec<_> = service
        .build(request, None, Vec::new())
        .unwrap()
        .collect()
        .await;
    let error = reports.pop().unwrap().unwrap_err().to_string();
    assert!(error.ends_with("exit code: 7"), "{error}");
    let (mut log, mut errors) = (Vec::new(), String::new());
    for report in reports {
        let Ok(BuildProgress::Trace(update)) = report else {
            panic!("{report:?}");
        };
        let update: StatusResponse = decode(update).unwrap();
        log.extend(update.logs.into_iter().flat_map(|line| line.msg));
        errors.extend(update.vertexes.into_iter().map(|vertex| vertex.error));
    }
    assert_eq!((log.as_slice(), errors), (&b"said\n"[..], error));
}

#[test]
fn frontend_options_become_a_spec() {
    let digest = format!("sha256:{}", "1".repeat(64));
    let mut request = dockerfile(&[
        ("filename", "Other"),
        ("context:files", "local:files"),
        ("context:image", "docker-image://busybox:1"),
        ("context:target", "input:0-base"),
        ("local-sessionid:files", "shared"),
        ("no-cache", "one,two"),
        ("image-resolve-mode", "pull"),
        ("add-hosts", "db=10.0.0.1,six=::1"),
        ("ulimit", "nofile=10:20"),
    ]);
    request
        .frontend_inputs
        .insert("0-base".into(), llb::result_definition(&digest));
    let options = frontend::options(&request).unwrap();
    let spec = options.spec;
    let dockerfile_in_session = DockerfileSource::Session {
        directory: "dockerfile".into(),
        path: "Other".into(),
    };
    assert_eq!(spec.dockerfile, dockerfile_in_session);
    assert_eq!(spec.context, ContextSource::Session("context".into()));
    assert_eq!(
        spec.contexts["files"],
        ContextSource::Session("files".into())
    );
    assert_eq!(
        spec.contexts["image"],
        ContextSource::Image("busybox:1".into())
    );
    assert_eq!(spec.contexts["target"], ContextSource::Image(digest));
    assert_eq!(options.directory_sessions["files"], "shared");
    assert!(spec.pull && !spec.no_cache);
    assert_eq!(spec.no_cache_filter, ["one", "two"]);
    assert_eq!(spec.extra_hosts[1], ("six".into(), "::1".into()));
    assert_eq!((spec.ulimits[0].soft, spec.ulimits[0].hard), (10, 20));

    let piped = dockerfile(&[("context", "http://buildkit-session/abc"), ("no-cache", "")]);
    let options = frontend::options(&piped).unwrap();
    assert_eq!(options.upload.as_deref(), Some("/abc"));
    assert_eq!(options.spec.dockerfile, DockerfileSource::default());
    assert!(options.spec.no_cache);
}
