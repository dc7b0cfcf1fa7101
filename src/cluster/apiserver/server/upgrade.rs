//! Handlers for the streaming subresources of pods: exec, attach, port-forward and logs.

use std::sync::Arc;

use futures_util::StreamExt;
use http_body_util::{BodyExt, StreamBody};
use hyper::Response;
use hyper::body::Frame;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use hyper::upgrade::OnUpgrade;

use crate::server::handshake::Handshake;
use crate::server::response::{self, Reply};
use crate::server::state::{Call, State};
use crate::server::streams::terminal::RequestedStreams;
use crate::server::streams::{channels, forward, forward_channels, logs, spdy_exec};
use orc_kube::field::{Causes, Path};
use orc_kube::kinds::POD;
use orc_kube::streams::{ContainerTarget, LogOptions};
use orc_kube::{Object, ObjectKind, Objects as _, Target};
use orc_kube::{Result, Status};

pub(super) fn is_stream(call: &Call) -> bool {
    let resource = &call.resource;
    (
        resource.group.as_str(),
        resource.version.as_str(),
        resource.plural.as_str(),
    ) == ("", "v1", "pods")
        && !resource.name.is_empty()
        && matches!(
            resource.subresource.as_str(),
            "exec" | "attach" | "portforward" | "log"
        )
}

/// Starts the stream. `upgrade` yields the connection once the response has been sent.
pub(super) async fn handle(
    server: &Arc<State>,
    call: Call,
    headers: &HeaderMap,
    upgrade: Option<OnUpgrade>,
) -> Result<Reply> {
    let target = Target::new(&POD, &call.resource.namespace, &call.resource.name);
    let pod = server.objects().get(&target, "").await?;
    let subresource = call.resource.subresource.clone();
    if subresource == "log" {
        return log(server, call, pod, headers, upgrade).await;
    }
    server
        .objects()
        .admit_connect(&target, &subresource, &connect_options(&call)?, &call.user)
        .await?;
    if pod.text(&["spec", "nodeName"]).is_empty() {
        return Err(Status::bad_request(format!(
            "pod {} does not have a host assigned",
            pod.name()
        )));
    }
    match subresource.as_str() {
        "portforward" => port_forward(server, call, pod, headers, upgrade),
        _ => exec_or_attach(server, call, pod, headers, upgrade),
    }
}

/// The query parameters as the options object that admission checks.
fn connect_options(call: &Call) -> Result<Object> {
    let kind = match call.resource.subresource.as_str() {
        "exec" => "PodExecOptions",
        "attach" => "PodAttachOptions",
        _ => "PodPortForwardOptions",
    };
    let mut options = Object::new("v1", kind, "", &call.resource.name);
    for flag in ["stdin", "stdout", "stderr", "tty"] {
        options.set(&[flag], call.query.flag(flag)?);
    }
    options.set(&["container"], call.query.text("container"));
    options.set(&["command"], call.query.all("command").collect::<Vec<_>>());
    Ok(options)
}

fn port_forward(
    server: &Arc<State>,
    call: Call,
    pod: Object,
    headers: &HeaderMap,
    upgrade: Option<OnUpgrade>,
) -> Result<Reply> {
    let handshake = Handshake::new(
        headers,
        upgrade,
        &[forward::TUNNELED, channels::V4],
        &["portforward.k8s.io"],
    )?;
    let (state, node, is_websocket) = (
        server.clone(),
        server.node_streams(),
        handshake.is_websocket,
    );
    if handshake.protocol != channels::V4 {
        return handshake.accept(server, move |io| async move {
            forward::serve((io, is_websocket), pod, node, state.until_revoked(&call)).await
        });
    }
    let ports: Option<Vec<u16>> = call
        .query
        .all("ports")
        .flat_map(|list| list.split(','))
        .map(|port| port.parse().ok())
        .collect();
    let ports = ports.filter(|ports| (1..=forward_channels::MAX_PORTS).contains(&ports.len()));
    let ports = ports.ok_or_else(|| {
        Status::bad_request("the parameter \"ports\" must list 1 to 127 port numbers")
    })?;
    handshake.accept(server, move |io| async move {
        tokio::select! {
            result = forward_channels::serve(io, &pod, &ports, &*node) => result,
            () = state.until_revoked(&call) => Ok(()),
        }
    })
}

fn exec_or_attach(
    server: &Arc<State>,
    call: Call,
    pod: Object,
    headers: &HeaderMap,
    upgrade: Option<OnUpgrade>,
) -> Result<Reply> {
    let container = select_container(&pod, call.query.text("container"))?;
    let target = ContainerTarget { pod, container };
    let streams = RequestedStreams {
        stdin: call.query.flag("stdin")?,
        stdout: call.query.flag("stdout")?,
        stderr: call.query.flag("stderr")?,
        tty: call.query.flag("tty")?,
    };
    if !(streams.stdin || streams.stdout || streams.stderr) {
        return Err(Status::bad_request(
            "you must specify at least 1 of stdin, stdout, stderr",
        ));
    }
    let command: Vec<String> = call.query.all("command").map(str::to_owned).collect();
    let is_exec = call.resource.subresource == "exec";
    if is_exec && command.is_empty() {
        return Err(Status::bad_request("you must specify a command to run"));
    }
    let handshake = Handshake::new(headers, upgrade, channels::PROTOCOLS, spdy_exec::PROTOCOLS)?;
    let (state, protocol, is_websocket) =
        (server.clone(), handshake.protocol, handshake.is_websocket);
    handshake.accept(server, move |io| async move {
        let node = state.node_streams();
        let run = |terminal| async move {
            match is_exec {
                true => node.exec(&target, &command, terminal).await,
                // Attach reports no exit code: `kubectl run` reads it from the pod's status.
                false => node.attach(&target, terminal).await.map(|_| 0),
            }
        };
        let revoked = state.until_revoked(&call);
        if is_websocket {
            channels::serve(io, protocol, streams, run, revoked).await
        } else {
            spdy_exec::serve(io, protocol, streams, run, revoked).await
        }
    })
}

async fn log(
    server: &Arc<State>,
    call: Call,
    pod: Object,
    headers: &HeaderMap,
    upgrade: Option<OnUpgrade>,
) -> Result<Reply> {
    let query = &call.query;
    let container = select_container(&pod, query.text("container"))?;
    let since = match query.text("sinceTime") {
        "" => None,
        text => Some(text.parse().map_err(Status::from)?),
    };
    let options = LogOptions {
        follow: query.flag("follow")?,
        previous: query.flag("previous")?,
        tail: query.number("tailLines")?,
        since_s: query.number("sinceSeconds")?,
        since,
        timestamps: query.flag("timestamps")?,
        earlier_runs: false,
        limit_bytes: query.number("limitBytes")?,
    };
    validate_log_options(&pod, &options)?;
    if pod.text(&["spec", "nodeName"]).is_empty() {
        return Ok(response::text(204, ""));
    }
    let permit = server.stream_permit()?;
    let target = ContainerTarget { pod, container };
    let log = server.node_streams().logs(&target, &options).await?;
    let state = server.clone();
    let revoked = async move { state.until_revoked(&call).await };
    let chunks = log
        .take_until(revoked)
        .take_while(|bytes| {
            if let Err(error) = bytes {
                tracing::debug!("log stream closed: {error}");
            }
            std::future::ready(bytes.is_ok())
        })
        .map(move |bytes| {
            let _ = &permit;
            bytes.unwrap_or_default()
        });
    if upgrade.is_some() {
        let handshake = Handshake::new(headers, upgrade, logs::PROTOCOLS, &[])?;
        let protocol = handshake.protocol;
        return handshake.accept(server, move |io| logs::serve(io, protocol, chunks));
    }
    let frames = chunks.map(|bytes| Ok(Frame::data(bytes)));
    let mut reply = Response::new(StreamBody::new(frames).boxed_unsync());
    let text = HeaderValue::from_static("text/plain; charset=utf-8");
    reply.headers_mut().insert(CONTENT_TYPE, text);
    Ok(reply)
}

fn validate_log_options(pod: &Object, options: &LogOptions) -> Result<()> {
    let mut causes = Causes::default();
    for (name, value) in [
        ("limitBytes", options.limit_bytes),
        ("sinceSeconds", options.since_s),
    ] {
        if value == Some(0) {
            causes.invalid(&Path::new(name), 0, "must be greater than 0");
        }
    }
    if options.since.is_some() && options.since_s.is_some() {
        let message = "at most one of `sinceTime` or `sinceSeconds` may be specified";
        causes.forbidden(&Path::new("sinceTime"), message);
    }
    let kind = ObjectKind {
        kind: "PodLogOptions",
        ..ObjectKind::BASE
    };
    Status::check(&kind, pod.name(), causes)
}

/// Validates the container name. An empty name selects the pod's only container.
fn select_container(pod: &Object, name: &str) -> Result<String> {
    let names = |list: &str| -> Vec<String> {
        let containers = pod.list(&["spec", list]).iter();
        let names = containers.filter_map(|container| container.get("name")?.as_str());
        names.map(str::to_owned).collect()
    };
    let main = names("containers");
    let mut all = [
        names("initContainers"),
        main.clone(),
        names("ephemeralContainers"),
    ]
    .concat();
    let pod = pod.name();
    if name.is_empty() {
        return match &main[..] {
            [only] => Ok(only.clone()),
            _ => Err(Status::bad_request(format!(
                "a container name must be specified for pod {pod}, choose one of: [{}]",
                all.join(" ")
            ))),
        };
    }

    all.retain(|candidate| candidate == name);
    all.pop()
        .ok_or_else(|| Status::bad_request(format!("container {name} is not valid for pod {pod}")))
}
