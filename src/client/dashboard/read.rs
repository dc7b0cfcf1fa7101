//! Proxies `GET` requests to the two APIs: `/api/docker/PATH` and `/api/kube/PATH`.
//!
//! Two query parameters are handled here: `fields` is a [`Projection`], and `table` requests a table from
//! Kubernetes. Over a WebSocket, each message is an array of the response's next JSON lines; the first is
//! empty.

use std::sync::Arc;

use futures_util::{SinkExt as _, StreamExt as _, TryStreamExt as _};
use hyper::StatusCode;
use orc_base::task::blocking;
use orc_base::{Error, Result, url};
use orc_host::stream::{Bytes, Stream};
use tokio_tungstenite::tungstenite::Message;
use tokio_util::codec::{FramedRead, LinesCodec};
use tokio_util::io::StreamReader;

use crate::backend::Backend;
use crate::hide::{Format, hide};
use crate::projection::Projection;
use crate::reply::{self, JSON, Reply};
use crate::vault::Vault;
use crate::websocket::{self, Socket, closed_error};

const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
const MAX_RESPONSE: usize = 256 << 20;
const MAX_LINE: usize = 8 << 20;
const MAX_BATCH: usize = 512;

/// A validated read request.
pub(crate) struct ReadRequest {
    /// The `Accept` header for Kubernetes; `None` for the Docker API.
    accept: Option<&'static str>,
    target: String,
    fields: Projection,
    /// `None` for responses that contain no configuration.
    format: Option<Format>,
}

impl ReadRequest {
    /// Rejects every route that returns credentials or files, or that reaches into a pod.
    pub(crate) fn parse(path: &str, query: &[(String, String)]) -> Result<Self> {
        let denied = || Error::denied("the dashboard does not serve this path");
        let segments: Vec<String> = path
            .split('/')
            .skip(2)
            .map(url::decode)
            .collect::<Result<_>>()?;
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        if segments
            .iter()
            .any(|segment| ["", ".", ".."].contains(segment) || segment.contains('/'))
        {
            return Err(denied());
        }
        let (mut accept, format) = match &segments[..] {
            [
                "docker",
                "orc",
                "v1",
                "attention" | "logs" | "resources" | "routes",
            ]
            | ["docker", "orc", "v1", "sources", _, "log"]
            | ["docker", "orc", "v1", "resources", _] => (None, None),
            ["docker", "events"] => (None, Some(Format::Events)),
            ["docker", "info" | "nodes" | "networks"]
            | ["docker", "containers", "json"]
            | ["docker", "containers", _, "json"]
            | ["docker", "system", "df"]
            | ["docker", "orc", "cluster"]
            | ["docker", "orc", "v1", "backups", "policies"]
            | ["docker", "orc", "v1", "cluster", "standbys" | "volumes"] => {
                (None, Some(Format::Docker))
            }
            ["kube", "api" | "apis"] => (Some(JSON), None),
            ["kube", "api", _, rest @ ..] | ["kube", "apis", _, _, rest @ ..] => {
                let format = match rest {
                    _ if segments[1] == "apis" && !is_built_in(segments[2]) => {
                        Format::CustomResources
                    }
                    ["secrets", ..] | ["namespaces", _, "secrets", ..] => Format::Secrets,
                    _ => Format::Kubernetes,
                };
                // Allow a collection or an object. Longer paths are subresources, and `watch` is a deprecated
                // prefix.
                match rest {
                    ["watch", ..] => return Err(denied()),
                    [] | [_] | [_, _] | ["namespaces", _, _] | ["namespaces", _, _, _] => {
                        (Some(JSON), Some(format))
                    }
                    _ => return Err(denied()),
                }
            }
            _ => return Err(denied()),
        };
        let mut target: String = segments[1..]
            .iter()
            .map(|segment| format!("/{}", url::encode(segment)))
            .collect();
        let mut fields = Projection::default();
        for (name, value) in query {
            match name.as_str() {
                // Without its variables, their values could not be masked in the rest of a container.
                "fields" if matches!(segments[..], ["docker", "containers", _, "json"]) => {}
                "fields" => fields = value.parse()?,
                "table" => accept = accept.map(|_| TABLE),
                _ => url::append_parameter(&mut target, name, value),
            }
        }
        Ok(Self {
            accept,
            target,
            fields,
            format,
        })
    }

    async fn open(&self, backend: &Backend) -> Result<Stream<Bytes>> {
        let Some(accept) = self.accept else {
            return backend.daemon.get(&self.target).await;
        };
        let body =
            backend.kube(|objects| async move { Ok(objects.get_raw(&self.target, accept).await?) });
        Ok(Box::pin(body.await?.map_err(Error::from)))
    }

    fn filter(&self, json: String, vault: &Vault) -> Result<String> {
        let Some(format) = self.format else {
            return Ok(json);
        };
        self.fields
            .apply(&json, &|value| hide(value, format, vault))
    }

    pub(crate) async fn fetch(self, backend: &Backend) -> Result<Reply> {
        let (mut body, mut json) = (self.open(backend).await?, Vec::new());
        while let Some(bytes) = body.try_next().await? {
            json.extend_from_slice(&bytes);
            if json.len() > MAX_RESPONSE {
                return Err(Error::exhausted(format!(
                    "the response exceeds {} MiB",
                    MAX_RESPONSE >> 20
                )));
            }
        }
        let json =
            String::from_utf8(json).map_err(|_| Error::invalid("the response is not JSON"))?;
        let vault = backend.vault.clone();
        Ok(reply::new(
            StatusCode::OK,
            JSON,
            blocking(move || self.filter(json, &vault)).await?,
        ))
    }

    pub(crate) async fn stream(self, backend: Arc<Backend>, mut socket: Socket) {
        let (mut sender, messages) = (&mut socket).split();
        let relay = async {
            let body = StreamReader::new(self.open(&backend).await?.map_err(std::io::Error::other));
            let mut batches = FramedRead::new(body, LinesCodec::new_with_max_length(MAX_LINE))
                .ready_chunks(MAX_BATCH);
            let mut batch = Some(Vec::new());
            while let Some(lines) = batch {
                let filter = |line: Result<String, _>| {
                    let line = line.map_err(|error| Error::unavailable(format!("{error}")))?;
                    self.filter(line, &backend.vault)
                };
                let items: Vec<String> = lines.into_iter().map(filter).collect::<Result<_>>()?;
                sender
                    .send(Message::text(format!("[{}]", items.join(","))))
                    .await
                    .map_err(closed_error)?;
                batch = batches.next().await;
            }
            Ok(())
        };
        let result = tokio::select! {
            result = relay => result,
            _ = messages.try_for_each(|_| std::future::ready(Ok(()))) => Ok(()),
        };
        drop(sender);
        websocket::close(socket, result).await;
    }
}

/// Whether Kubernetes defines the kinds of an API group.
fn is_built_in(group: &str) -> bool {
    matches!(group, "apps" | "autoscaling" | "batch" | "policy") || group.ends_with(".k8s.io")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_credentials_files_and_subresources() {
        for path in [
            "/api/docker/swarm",
            "/api/docker/orc/cluster/kubeconfig",
            "/api/docker/containers/web/archive",
            "/api/docker/containers/web%2Fexport%3F/json",
            "/api/docker/containers/../json",
            "/api/docker/orc/v1/compose/shop/history",
            "/api/kube/api/v1/namespaces/shop/pods/web/exec",
            "/api/kube/api/v1/namespaces/shop/services/web/proxy",
            "/api/kube/api/v1/nodes/n1/proxy",
            "/api/kube/api/v1/watch/secrets",
            "/api/kube/api/v1//secrets",
        ] {
            assert!(ReadRequest::parse(path, &[]).is_err(), "{path}");
        }
    }

    #[test]
    fn projects_and_redacts_each_item_of_a_list() {
        let fields = (
            "fields".into(),
            r#"{"metadata":{},"items":{"data":{}}}"#.into(),
        );
        let read = ReadRequest::parse("/api/kube/api/v1/secrets", &[fields]).unwrap();
        let list = r#"{"kind":"SecretList","metadata":{"resourceVersion":"7"},"items":[{"data":{"a":"b"},"type":"x"},{}]}"#;
        assert_eq!(
            read.filter(list.into(), &Vault::default()).unwrap(),
            r#"{"items":[{"data":{"a":"<hidden>"}},{}],"metadata":{"resourceVersion":"7"}}"#
        );
    }

    #[test]
    fn redacts_secrets_for_every_path_spelling() {
        for path in [
            "secrets",
            "%73ecrets",
            "namespaces/shop/secrets",
            "namespaces/shop/secrets/db",
        ] {
            let read = ReadRequest::parse(&format!("/api/kube/api/v1/{path}"), &[]).unwrap();
            assert_eq!(
                read.filter(r#"{"data":{"a":"b"}}"#.into(), &Vault::default())
                    .unwrap(),
                r#"{"data":{"a":"<hidden>"}}"#
            );
        }
    }
}
