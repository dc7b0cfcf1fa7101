//! Handlers for image transfers: pull, push, import, load and save. Progress is streamed.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use orc_base::{Error, Kind, Result};
use orc_host::Host;
use orc_host::image::{Credentials, ImportSource, ImportTar, Progress};
use orc_host::stream::Stream;
use orc_notation::reference::{self, Reference, familiar};

use crate::convert::image::auth_from_header;
use crate::convert::progress::{self, Style};
use crate::convert::{info, platform};
use crate::server::call::Call;
use crate::server::images::{check_platform, with_tag};
use crate::server::reply::{self, Reply, line};

/// `POST /images/create`
pub(crate) async fn create(call: Call) -> Result<Reply> {
    match (call.query.get("fromImage"), call.query.get("fromSrc")) {
        (Some(name), None) if !call.is_extended() => {
            let name = familiar(name).to_owned();
            if reference::split(&name).0 == "scratch" {
                return Err(Error::new(Kind::Denied, "'scratch' is a reserved name"));
            }
            pull(call)
                .await
                .map_err(|error| denied_as_not_found(&name, error))
        }
        (Some(_), None) => pull(call).await,
        (None, Some(_)) => import(call).await,
        _ => Err(Error::invalid(
            "exactly one of the `fromImage` and `fromSrc` parameters is required",
        )),
    }
}

async fn pull(call: Call) -> Result<Reply> {
    let name = call.query.required("fromImage")?;
    let tag = call.query.get("tag");
    let credentials = credentials(&call);
    let platform = call.query.get("platform");
    let all_tags = tag.is_none() && !call.is_extended() && !has_tag_or_digest(name);
    let progress = match all_tags {
        false => {
            let reference = with_tag(name, tag);
            call.host
                .pull_image(&reference, platform, credentials)
                .await?
        }
        true => {
            let name = familiar(name);
            let tags = call.host.list_tags(name, credentials.clone()).await?;
            let references = tags.iter().map(|tag| format!("{name}:{tag}")).collect();
            let platform = platform.map(String::from);
            transfer_sequentially(call.host.clone(), references, move |host, reference| {
                let (platform, credentials) = (platform.clone(), credentials.clone());
                async move {
                    host.pull_image(&reference, platform.as_deref(), credentials)
                        .await
                }
                .boxed()
            })
        }
    };
    progress_reply(&call, progress, Style::Status).await
}

/// Runs one transfer per reference, in order, and stops at the first failure.
fn transfer_sequentially(
    host: Arc<dyn Host>,
    references: Vec<String>,
    begin: impl Fn(Arc<dyn Host>, String) -> BoxFuture<'static, Result<Stream<Progress>>>
    + Send
    + 'static,
) -> Stream<Progress> {
    let steps = stream::iter(references)
        .then(move |reference| begin(host.clone(), reference))
        .try_flatten();
    Box::pin(steps)
}

fn has_tag_or_digest(name: &str) -> bool {
    let last = name.rsplit('/').next().unwrap_or_default();
    name.contains('@') || last.contains(':')
}

async fn import(call: Call) -> Result<Reply> {
    let reference = call
        .query
        .get("repo")
        .map(|repo| with_tag(repo, call.query.get("tag")));
    let changes = call
        .query
        .all("changes")
        .filter(|change| !change.is_empty());
    let (host, extended) = (call.host.clone(), call.is_extended());
    // Docker assumes HTTP for a URL without a scheme.
    let remote = match call.query.get("fromSrc") {
        None | Some("-") => None,
        Some(url) if url.contains("://") => Some(url.to_owned()),
        Some(host) => Some(format!("http://{host}")),
    };
    let source = ImportSource {
        reference,
        platform: call.query.get("platform").map(String::from),
        changes: changes.map(String::from).collect(),
        message: call.query.get("message").map(String::from),
        tar: match remote {
            Some(url) => ImportTar::Remote(url),
            None => ImportTar::Sent(call.into_stream()),
        },
    };
    let progress = host.import_image(source).await?;
    stream_progress(extended, progress, Style::Status).await
}

/// `POST /images/{..}/push`
pub(crate) async fn push(call: Call) -> Result<Reply> {
    let tag = call.query.get("tag");
    check_platform(&call, &with_tag(&call.name, tag)).await?;
    match start_push(&call, tag).await {
        // Docker has begun its response before it looks for the image.
        Err(error) if error.kind() == Kind::NotFound && !call.is_extended() => {
            let name = Reference::parse(&call.name)?.name();
            let first = Progress::message(format!("The push refers to repository [{name}]"));
            let progress = Box::pin(stream::iter([Ok(first), Err(error)]));
            progress_reply(&call, progress, Style::Status).await
        }
        reply => reply,
    }
}

async fn start_push(call: &Call, tag: Option<&str>) -> Result<Reply> {
    let credentials = credentials(call);
    let progress = match tag.is_none() && !call.is_extended() && !has_tag_or_digest(&call.name) {
        false => {
            let reference = with_tag(&call.name, tag);
            call.host.push_image(&reference, credentials).await?
        }
        true => {
            let references = local_tags(call, &call.name).await?;
            if references.is_empty() {
                let name = familiar(&call.name);
                return Err(Error::not_found(format!(
                    "An image does not exist locally with the tag: {name}"
                )));
            }
            transfer_sequentially(call.host.clone(), references, move |host, reference| {
                let credentials = credentials.clone();
                async move { host.push_image(&reference, credentials).await }.boxed()
            })
        }
    };
    progress_reply(call, progress, Style::Status).await
}

/// All local tags of a repository. A push or a save without a tag takes all of them.
async fn local_tags(call: &Call, repository: &str) -> Result<Vec<String>> {
    let name = familiar(repository);
    let images = call.host.list_images().await?;
    let tags = images.iter().flat_map(|image| &image.tags);
    let mut found: Vec<String> = tags
        .filter(|tag| {
            tag.rsplit_once(':')
                .is_some_and(|(repository, _)| repository == name)
        })
        .cloned()
        .collect();
    found.sort();
    Ok(found)
}

/// Docker treats a malformed header as absent, and some clients send placeholders.
pub(super) fn credentials(call: &Call) -> Option<Credentials> {
    auth_from_header(call.header("x-registry-auth").unwrap_or_default())
        .inspect_err(|error| tracing::warn!(%error, "continuing without credentials"))
        .ok()?
}

/// `POST /images/load`
pub(crate) async fn load(call: Call) -> Result<Reply> {
    if let Some(requested) = call
        .query
        .get("platform")
        .map(platform::parse)
        .transpose()?
        && requested.architecture != info::go_arch(&call.host.info().await?.architecture)
    {
        return Err(Error::unsupported(
            "`platform` must be the host's for load: omit it to load single-platform images of any platform",
        ));
    }
    let (host, extended) = (call.host.clone(), call.is_extended());
    let quiet = !extended && (call.query.get("quiet").is_none() || call.query.flag("quiet"));
    let progress = host.load_images(call.into_stream()).await?;
    let progress =
        progress.try_filter(move |line| std::future::ready(!quiet || line.layer.is_none()));
    let progress: Stream<Progress> = Box::pin(progress);
    stream_progress(extended, progress, Style::Stream).await
}

/// `GET /images/get` and `GET /images/{..}/get`
pub(crate) async fn save(call: Call) -> Result<Reply> {
    let requested: Vec<String> = match call.name.is_empty() {
        true => call.query.all("names").map(String::from).collect(),
        false => vec![call.name.clone()],
    };
    if requested.is_empty() {
        return Err(Error::invalid("missing `names` parameter"));
    }
    let mut names = Vec::new();
    for name in requested {
        let mut tags = Vec::new();
        if !call.is_extended() && !has_tag_or_digest(&name) {
            tags = local_tags(&call, &name).await?;
        }
        names.extend(if tags.is_empty() { vec![name] } else { tags });
    }
    for name in &names {
        check_platform(&call, name).await?;
    }
    let tar = call.host.save_images(&names).await?;
    Ok(reply::stream("application/x-tar", tar))
}

/// Registries answer for an unknown repository as for a private one. Docker's SDKs match these words.
fn denied_as_not_found(name: &str, error: Error) -> Error {
    if error.kind() != Kind::Denied {
        return error;
    }
    Error::not_found(format!(
        "pull access denied for {name}, repository does not exist or may require 'docker login': {error}"
    ))
}

pub(super) async fn progress_reply(
    call: &Call,
    progress: Stream<Progress>,
    style: Style,
) -> Result<Reply> {
    stream_progress(call.is_extended(), progress, style).await
}

/// Streams progress as JSON lines. For Docker clients, a failure before the first message is reported by HTTP
/// status. orc's own client reads the error kind from the line.
async fn stream_progress(
    extended: bool,
    mut progress: Stream<Progress>,
    style: Style,
) -> Result<Reply> {
    if !extended {
        progress = Box::pin(progress.fuse());
        // A pull sends its first message before it has resolved the reference, so wait for the next one.
        let mut head = Vec::new();
        while let Some(item) = progress.next().await.transpose()? {
            let is_announcement =
                head.is_empty() && progress::parse_pulling_from(&item.status).is_some();
            head.push(Ok(item));
            if !is_announcement {
                break;
            }
        }
        progress = Box::pin(stream::iter(head).chain(progress));
    }
    let lines = progress.map(move |item| {
        let message = match item {
            Ok(progress) => progress::to_wire(&progress, style),
            Err(error) => progress::failure(&error),
        };
        if extended {
            return line(&message, b"\r\n");
        }
        let summary = progress::push_summary(&message.status);
        let mut bytes = line(&progress::for_docker(message), b"\r\n")?.to_vec();
        if let Some(summary) = summary {
            bytes.extend(line(&summary, b"\r\n")?);
        }
        Ok(bytes.into())
    });
    Ok(reply::stream("application/json", Box::pin(lines)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_tag_or_digest() {
        for (name, has) in [
            ("busybox", false),
            ("localhost:5000/a", false),
            ("localhost:5000/a:1", true),
            ("a@sha256:00", true),
        ] {
            assert_eq!(has_tag_or_digest(name), has, "{name}");
        }
    }

    #[test]
    fn with_tag_builds_references() {
        assert_eq!(with_tag("busybox", Some("1.36")), "busybox:1.36");
        assert_eq!(with_tag("busybox", Some("sha256:00")), "busybox@sha256:00");
        assert_eq!(with_tag("busybox:1", None), "busybox:1");
        assert_eq!(
            with_tag("docker.io/library/busybox", Some("1")),
            "busybox:1"
        );
    }
}
