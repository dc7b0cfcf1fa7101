//! Handlers for the container lifecycle: create, list, inspect, start, stop, wait and remove.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream;
use hyper::StatusCode;
use orc_base::{Error, Kind, Result, Time};
use orc_host::container::stop::StopOptions;
use orc_host::container::{
    Container, ContainerFilter, Exit, NetworkMode, RemoveOptions, State, WaitFor,
};
use orc_host::stream::TerminalSize;

use crate::convert::{
    container, create as create_body, filter, kind, readback, summary, time,
    update as convert_update,
};
use crate::server::call::Call;
use crate::server::disk;
use crate::server::ingress::draining;
use crate::server::reply::{self, Reply};
use crate::server::task_networks;
use crate::wire::container as wire;
use crate::wire::host_config::HostConfig;

/// `GET /containers/json`
pub(crate) async fn list(call: Call) -> Result<Reply> {
    let limit = call
        .query
        .number::<i64>("limit")?
        .and_then(|limit| usize::try_from(limit).ok());
    let limit = limit.filter(|limit| *limit > 0);
    let (mut host_filter, post_filter) =
        filter::split_container_filters(call.query.filters()?, call.query.flag("all"), limit)?;
    resolve_images(&call, &mut host_filter).await;
    let networks = std::mem::take(&mut host_filter.networks);
    let is_filtered_later = !(networks.is_empty() && host_filter.exit_codes.is_empty());
    let late_limit = host_filter.limit.take_if(|_| is_filtered_later);
    let is_on_network = {
        let filter = ContainerFilter {
            networks,
            ..ContainerFilter::everything()
        };
        move |container: &Container| {
            filter.matches(container)
                || filter
                    .networks
                    .iter()
                    .any(|name| match container.spec.network_mode {
                        NetworkMode::Host => name == "host",
                        NetworkMode::None => name == "none",
                        NetworkMode::Networks | NetworkMode::Container(_) => false,
                    })
        }
    };
    host_filter.all |= late_limit.is_some();
    let mut containers = call.host.list_containers(&host_filter).await?;
    task_networks::add_to(&call, &mut containers).await;
    containers.retain(|container| {
        // The host also matches the exit code of a failed start.
        is_on_network(container)
            && (host_filter.exit_codes.is_empty()
                || matches!(container.state, State::Exited { .. }))
    });
    containers.truncate(late_limit.unwrap_or(usize::MAX));
    // For Docker's clients, `exited` does not imply `all`.
    if !call.is_extended() && !host_filter.all && limit.is_none() && host_filter.statuses.is_empty()
    {
        containers.retain(|container| container.state.is_active());
    }
    if !post_filter.is_empty() {
        let before = creation_time(&call, post_filter.before.as_deref()).await?;
        let since = creation_time(&call, post_filter.since.as_deref()).await?;
        containers.retain(|container| {
            post_filter.matches(container)
                && before.is_none_or(|time| container.created < time)
                && since.is_none_or(|time| container.created > time)
        });
        containers.truncate(post_filter.limit.unwrap_or(usize::MAX));
    }
    let now = call.now();
    let mut rows = containers
        .iter()
        .map(|container| {
            if call.is_extended() {
                summary::to_extended_wire(container)
            } else {
                summary::to_wire(container, now)
            }
        })
        .collect::<Result<Vec<_>>>()?;
    if !call.is_extended() {
        replace_moved_tags(&call, &mut rows).await;
    }
    if call.query.flag("size") && !rows.is_empty() {
        let ids = rows.iter().map(|row| row.id.clone()).collect();
        let sizes = disk::container_sizes(&call, ids).await?;
        for row in &mut rows {
            let size = sizes.get(&row.id);
            row.size_rw = size.map(|(writable, _)| *writable);
            row.size_root_fs = size.map(|(writable, image)| writable + image);
        }
    }
    reply::ok(&rows)
}

/// Replaces the filter's image names with IDs, because the host also compares the name that a container was
/// created with, which may now refer to another image.
async fn resolve_images(call: &Call, host_filter: &mut ContainerFilter) {
    let mut ids = Vec::new();
    for name in &host_filter.images {
        if let Ok(image) = call.host.inspect_image(name).await {
            ids.push(image.id);
        }
    }
    if !ids.is_empty() {
        host_filter.images = ids;
    }
}

/// Replaces a row's image name with the image ID if the name now refers to another image, or to none.
async fn replace_moved_tags(call: &Call, rows: &mut [wire::Summary]) {
    let mut ids = BTreeMap::new();
    for row in rows {
        if !ids.contains_key(&row.image) {
            let image = call.host.inspect_image(&row.image).await;
            ids.insert(row.image.clone(), image.map(|image| image.id).ok());
        }
        if ids[&row.image].as_ref() != Some(&row.image_id) {
            row.image.clone_from(&row.image_id);
        }
    }
}

async fn creation_time(call: &Call, name: Option<&str>) -> Result<Option<Time>> {
    match name {
        Some(name) => Ok(Some(call.host.inspect_container(name).await?.created)),
        None => Ok(None),
    }
}

/// `POST /containers/create`
pub(crate) async fn create(mut call: Call) -> Result<Reply> {
    let mut body: wire::Config = call.json().await?;
    if body.image.is_empty() {
        return Err(Error::invalid("`Image` is required to create a container"));
    }
    if !call.is_extended() {
        body.orc_verbatim = Some(Box::new(readback::capture(&body)));
    }
    let platform = call.query.get("platform").map(String::from);
    let (spec, mut warnings) = create_body::spec(&body, platform)?;
    let name = call
        .query
        .get("name")
        .map(|name| name.strip_prefix('/').unwrap_or(name));
    super::twin_volumes::check(&*call.host, &*call.membership, &spec).await?;
    let created = call.host.create_container(name, &spec).await?;
    warnings.extend(created.warnings);
    let reply = wire::CreateReply {
        id: created.id,
        warnings,
    };
    reply::json(StatusCode::CREATED, &reply)
}

/// `GET /containers/{}/json`
pub(crate) async fn inspect(call: Call) -> Result<Reply> {
    let mut inspected = call.host.inspect_container(&call.name).await?;
    task_networks::add_to(&call, std::slice::from_mut(&mut inspected)).await;
    let mut inspect = container::to_wire(&inspected, call.is_extended())?;
    if call.query.flag("size") {
        let sizes = disk::container_sizes(&call, vec![inspected.id.clone()]).await?;
        let size = sizes.get(&inspected.id);
        inspect.size_rw = size.map(|(writable, _)| *writable);
        inspect.size_root_fs = size.map(|(writable, image)| writable + image);
    }
    reply::ok(&inspect)
}

/// `POST /containers/{}/start`
pub(crate) async fn start(call: Call) -> Result<Reply> {
    if call.query.get("checkpoint").is_some() {
        return Err(Error::unsupported("`checkpoint` is not supported"));
    }
    // For orc's own client, a start skips the restart delay.
    if !call.is_from_orc()
        && matches!(
            call.host.inspect_container(&call.name).await?.state,
            State::Restarting { .. }
        )
    {
        return Ok(reply::empty(StatusCode::NOT_MODIFIED));
    }
    match call.host.start_container(&call.name).await {
        Ok(()) => Ok(reply::empty(StatusCode::NO_CONTENT)),
        Err(error) => start_error(&call, error).await,
    }
}

/// Docker responds with 400 if the command is missing or not executable, because 404 means that the container
/// is missing.
async fn start_error(call: &Call, error: Error) -> Result<Reply> {
    let is_command_error = matches!(error.kind(), Kind::NotFound | Kind::Denied);
    match is_command_error && call.host.inspect_container(&call.name).await.is_ok() {
        true => Ok(reply::error_with_status(StatusCode::BAD_REQUEST, &error)),
        false => Err(error),
    }
}

/// `POST /containers/{}/stop`
pub(crate) async fn stop(call: Call) -> Result<Reply> {
    let options = stop_options(&call)?;
    draining(&call, call.host.stop_container(&call.name, &options)).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `POST /containers/{}/restart`
pub(crate) async fn restart(call: Call) -> Result<Reply> {
    let options = stop_options(&call)?;
    draining(&call, call.host.restart_container(&call.name, &options)).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

fn stop_options(call: &Call) -> Result<StopOptions> {
    Ok(StopOptions {
        signal: call.query.get("signal").map(str::to_owned),
        timeout: timeout(call)?,
    })
}

fn timeout(call: &Call) -> Result<Option<Duration>> {
    match call.query.number("t")? {
        Some(seconds) => time::from_seconds("t", seconds).map(Some),
        None => Ok(None),
    }
}

/// `POST /containers/{}/kill`
pub(crate) async fn kill(call: Call) -> Result<Reply> {
    let signal = call.query.get("signal");
    call.host.kill_container(&call.name, signal).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `POST /containers/{}/pause`
pub(crate) async fn pause(call: Call) -> Result<Reply> {
    call.host.pause_container(&call.name).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `POST /containers/{}/unpause`
pub(crate) async fn unpause(call: Call) -> Result<Reply> {
    match call.host.unpause_container(&call.name).await {
        Ok(()) => Ok(reply::empty(StatusCode::NO_CONTENT)),
        // Docker responds with 500 for a container that is not paused.
        Err(error) if error.kind() == Kind::Conflict => Ok(reply::error_with_status(
            StatusCode::INTERNAL_SERVER_ERROR,
            &error,
        )),
        Err(error) => Err(error),
    }
}

/// `POST /containers/{}/rename`
pub(crate) async fn rename(call: Call) -> Result<Reply> {
    let name = call.query.required("name")?;
    let name = name.strip_prefix('/').unwrap_or(name);
    call.host.rename_container(&call.name, name).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `POST /containers/{}/update`
pub(crate) async fn update(mut call: Call) -> Result<Reply> {
    let body: HostConfig = call.json().await?;
    let (update, mut warnings) = convert_update::from_wire(&body)?;
    warnings.extend(call.host.update_container(&call.name, &update).await?);
    reply::ok(&wire::UpdateReply { warnings })
}

/// `DELETE /containers/{}`
pub(crate) async fn remove(call: Call) -> Result<Reply> {
    if call.query.flag("link") {
        return Err(Error::unsupported(
            "`link`: removing links is not supported",
        ));
    }
    let options = RemoveOptions {
        force: call.query.flag("force"),
        volumes: call.query.flag("v"),
    };
    call.host.remove_container(&call.name, options).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `POST /containers/{}/resize`
pub(crate) async fn resize(call: Call) -> Result<Reply> {
    let size = terminal_size(&call)?;
    call.host.resize_container(&call.name, size).await?;
    Ok(reply::empty(StatusCode::OK))
}

/// Parses the `h` and `w` parameters.
pub(crate) fn terminal_size(call: &Call) -> Result<TerminalSize> {
    let required = |name: &str| {
        let value = call.query.number(name)?;
        value.ok_or_else(|| Error::invalid(format!("missing `{name}` parameter")))
    };
    Ok(TerminalSize {
        rows: required("h")?,
        columns: required("w")?,
    })
}

/// `GET /containers/{}/top`
pub(crate) async fn top(call: Call) -> Result<Reply> {
    let top = match call.query.get("ps_args") {
        None | Some("-ef") => call.host.top(&call.name).await?,
        Some(arguments) => call.host.top_with_ps_args(&call.name, arguments).await?,
    };
    reply::ok(&wire::Top {
        titles: top.titles,
        processes: top.processes,
    })
}

/// `POST /containers/{}/wait`
///
/// The response headers are sent as soon as the wait is registered, because `docker run` starts the container
/// only then.
pub(crate) async fn wait(call: Call) -> Result<Reply> {
    let until = match call.query.get("condition") {
        None | Some("not-running") => WaitFor::NotRunning,
        Some("next-exit") => WaitFor::NextExit,
        Some("removed") => WaitFor::Removed,
        Some(other) => {
            return Err(Error::invalid(format!(
                "invalid condition: `{other}`: use not-running, next-exit or removed"
            )));
        }
    };
    let inspected = match call.host.inspect_container(&call.name).await {
        // The engine still knows the exit code of a container that has just removed itself.
        Err(error) if error.kind() == Kind::NotFound => {
            let exit = call.host.wait_container(&call.name, until).await?;
            return reply::ok(&wait_reply(exit, call.is_extended()));
        }
        inspected => inspected?,
    };
    let (extended, host) = (call.is_extended(), call.host);
    let mut exit: BoxFuture<'static, Result<Exit>> =
        Box::pin(async move { host.wait_container(&inspected.id, until).await });
    // One poll registers the wait on this host. On a remote node it is registered shortly afterwards.
    match poll_fn(|context| Poll::Ready(exit.as_mut().poll(context))).await {
        Poll::Ready(exit) => reply::ok(&wait_reply(exit?, extended)),
        Poll::Pending => {
            let line = async move { wait_reply_line(exit.await, extended) };
            Ok(reply::stream(
                "application/json",
                Box::pin(stream::once(line)),
            ))
        }
    }
}

fn wait_reply(exit: Exit, extended: bool) -> wire::WaitReply {
    wire::WaitReply {
        status_code: exit.code,
        orc_exit: extended.then_some(exit),
        ..Default::default()
    }
}

/// The status has already been sent, so an error is reported in the body.
fn wait_reply_line(exit: Result<Exit>, extended: bool) -> Result<Bytes> {
    let reply = match exit {
        Ok(exit) => wait_reply(exit, extended),
        Err(error) => wire::WaitReply {
            status_code: 125,
            error: Some(wire::WaitError {
                message: error.to_string(),
            }),
            orc_kind: match extended {
                true => kind::name(error.kind()).into(),
                false => String::new(),
            },
            ..Default::default()
        },
    };
    reply::line(&reply, b"\n")
}
