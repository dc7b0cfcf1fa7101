//! Non-resource endpoints: health, metrics, version, discovery, OpenAPI and the token issuer's keys.

use futures_util::future::join_all;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use orc_kube::Result;
use orc_kube::custom::has_condition;
use serde_json::json;

use crate::auth::jwt::ISSUER;
use crate::openapi::documents::{Documents, PROTOBUF};
use crate::openapi::protobuf;
use crate::server::discovery::{self, Catalog};
use crate::server::negotiate::{self, ResponseFormat};
use crate::server::request::{Query, not_found};
use crate::server::response::{self, Reply};
use crate::server::state::State;

/// Handles a GET request.
pub(super) async fn handle(
    state: &State,
    segments: &[&str],
    accept: &str,
    query: &Query,
) -> Result<Reply> {
    let context = &state.objects().context;
    let value = match segments {
        [endpoint @ ("healthz" | "livez" | "readyz"), check @ ..] => {
            return health(state, endpoint, check, query);
        }
        ["metrics"] => return Ok(response::metrics(&state.metrics())),
        ["metrics", "slis"] => {
            let checks = [
                ("ping", "healthz", true),
                ("store", "readyz", state.ready().is_ok()),
            ];
            return Ok(response::metrics(&crate::metrics::health_checks(&checks)));
        }
        ["version"] => discovery::version(),
        ["api" | "apis"] => {
            return discover(state, segments[0] == "api", negotiate::select(accept)?.1).await;
        }
        ["api", version] => catalog(state, false)
            .await?
            .resources("", version)
            .ok_or_else(not_found)?,
        ["apis", group] => catalog(state, false)
            .await?
            .group(group)
            .ok_or_else(not_found)?,
        ["apis", group, version] => catalog(state, false)
            .await?
            .resources(group, version)
            .ok_or_else(not_found)?,
        ["openapi", "v2"] if accept.contains(PROTOBUF) => {
            // The requested type contains an `@`, which is not valid in a media type, so the response uses a
            // dot.
            let media = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";
            let document = Documents(context.definitions().await?).v2();
            return Ok(response::bytes(
                200,
                media,
                protobuf::encode(&document).into(),
            ));
        }
        ["openapi", "v2"] => {
            negotiate::select(accept)?;
            Documents(context.definitions().await?).v2()
        }
        ["openapi", "v3"] => Documents(context.definitions().await?).index(),
        ["openapi", "v3", rest @ ..] => {
            return document(
                &Documents(context.definitions().await?),
                &rest.join("/"),
                query.text("hash"),
            );
        }
        [".well-known", "openid-configuration"] => json!({
            "issuer": ISSUER,
            "jwks_uri": format!("{ISSUER}/openid/v1/jwks"),
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["ES256"],
        }),
        ["openid", "v1", "jwks"] => state.authenticator().public_keys()?,
        [""] => {
            json!({ "paths": ["/api", "/apis", "/healthz", "/livez", "/metrics", "/openapi/v2", "/openapi/v3", "/readyz", "/version"] })
        }
        _ => return Err(not_found()),
    };
    Ok(response::json(200, &value))
}

/// `only` is empty, or the name of one check. `etcd` is Kubernetes' name for the check of the store.
fn health(state: &State, endpoint: &str, only: &[&str], query: &Query) -> Result<Reply> {
    let mut checks = vec![("ping", Ok(()))];
    if endpoint == "readyz" {
        checks.push(("etcd", state.ready()));
    }
    checks.retain(|(name, _)| only.is_empty() || only == [*name]);
    if checks.is_empty() {
        return Err(not_found());
    }
    checks.retain(|(name, _)| query.all("exclude").all(|excluded| excluded != *name));
    if let Some(error) = checks.iter().find_map(|(_, result)| result.as_ref().err()) {
        return Ok(response::text(503, &format!("not ready: {error}")));
    }
    if query.all("verbose").next().is_none() {
        return Ok(response::text(200, "ok"));
    }
    let lines = Vec::from_iter(checks.iter().map(|(name, _)| format!("[+]{name} ok\n")));
    Ok(response::text(
        200,
        &format!("{}{endpoint} check passed\n", lines.concat()),
    ))
}

/// With `fetch_remote`, also fetches the resource lists of the available extension API servers.
async fn catalog(state: &State, fetch_remote: bool) -> Result<Catalog> {
    let context = &state.objects().context;
    let definitions = context.definitions().await?;
    let stored = Vec::from_iter(
        definitions
            .iter()
            .map(|definition| definition.storage_version().kind),
    );
    let mut catalog = Catalog::new(&context.kinds().await?, &stored);
    let (remote, mut requests) = (state.aggregator().remote_services().await?, Vec::new());
    for api in &remote {
        requests.push(async move {
            (fetch_remote && has_condition(api.get(&["status"]), "Available")).then_some(())?;
            state.aggregator().resources(api).await.ok()?["resources"]
                .as_array()
                .cloned()
        });
    }
    for (api, resources) in remote.iter().zip(join_all(requests).await) {
        catalog.add(
            api.text(&["spec", "group"]),
            api.text(&["spec", "version"]),
            resources,
        );
    }
    Ok(catalog)
}

async fn discover(state: &State, core: bool, format: ResponseFormat) -> Result<Reply> {
    Ok(match format {
        ResponseFormat::Discovery { version } => {
            let mut reply =
                response::json(200, &catalog(state, !core).await?.aggregated(core, version));
            let media = match version {
                "v2" => "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList",
                _ => "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList",
            };
            reply
                .headers_mut()
                .insert(CONTENT_TYPE, HeaderValue::from_static(media));
            reply
        }
        _ if core => response::json(200, &discovery::core_versions()),
        _ => response::json(200, &catalog(state, false).await?.groups()),
    })
}

fn document(documents: &Documents, path: &str, hash: &str) -> Result<Reply> {
    let mut reply = response::bytes(
        200,
        "application/json",
        documents.v3(path).ok_or_else(not_found)?.into(),
    );
    // A URL that carries the document's hash is immutable.
    if documents.hash(path) == hash {
        reply.headers_mut().insert(
            "cache-control",
            HeaderValue::from_static("public, immutable"),
        );
    }
    Ok(reply)
}
