//! Replicates images that are in no registry: keeps each on two ready nodes while a service needs it, and
//! then removes the copies.
//!
//! Only images with [`copy_tag`] are removed, so the node that built or loaded an image keeps it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::TryStreamExt as _;
use k8s_openapi::api::core::v1::Node;
use orc_base::{Context, Error, Kind, Result};
use orc_host::volume::project_files::{FILES_IMAGE, copy_tag, is_cluster_image, required_images};
use orc_kube::Objects;
use orc_kube::kinds::{CRON_JOB, NODE, STATEFUL_SET};
use orc_notation::reference::normalize;
use orc_reconcile::conditions::{is_node_ready, node_condition};
use orc_reconcile::informer;
use orc_reconcile::object::ResourceExt;
use orc_swarm_api::read::{list_in, service_groups_in};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::Connect;

pub const MIN_COPIES: usize = 2;
/// How many nodes are tried for one copy.
const MAX_CANDIDATES: usize = 3;
const SYNC_INTERVAL: Duration = Duration::from_secs(5);
/// In a large cluster, the pause grows with its nodes and workloads.
const INTERVAL_PER_OBJECT: Duration = Duration::from_millis(100);
const MAX_SYNC_INTERVAL: Duration = Duration::from_secs(120);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const COPY_TIMEOUT: Duration = Duration::from_secs(3600);

/// The leader's loop and a client's request would otherwise copy the same image.
static SYNC_LOCK: Mutex<()> = Mutex::const_new(());

/// The images of each ready node.
type ImagesByNode = BTreeMap<String, NodeImages>;

struct NodeImages {
    /// The names of each image.
    images: Vec<Vec<String>>,
    is_full: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Step<'a> {
    /// Copies to the first of the nodes in `to` that accepts the image.
    Copy {
        image: &'a str,
        from: &'a str,
        to: Vec<&'a str>,
    },
    Remove {
        node: &'a str,
        tags: Vec<&'a str>,
    },
}

/// The leader's loop.
pub async fn run(objects: &dyn Objects, connect: Connect) -> Result<()> {
    loop {
        let (needed, by_node, size) = observe(objects, None).await?;
        let has_work = !plan(&needed, &by_node).is_empty();
        // Meanwhile, the nodes of new tasks fetch their images themselves.
        sleep((INTERVAL_PER_OBJECT * size as u32).clamp(SYNC_INTERVAL, MAX_SYNC_INTERVAL)).await;
        if has_work {
            sync(objects, &connect, None).await?;
        }
    }
}

/// Makes the missing copies, and removes those that are no longer needed. With `project`, it reads no other
/// workloads, and so leaves the removals to the leader.
pub async fn sync(objects: &dyn Objects, connect: &Connect, project: Option<&str>) -> Result<()> {
    let _guard = SYNC_LOCK.lock().await;
    let (needed, by_node, _) =
        observe(objects, project.map(orc_swarm::names::label).as_deref()).await?;
    let mut errors = Vec::new();
    for step in plan(&needed, &by_node) {
        match step {
            Step::Copy { image, from, to } => {
                let mut copied = Ok(());
                for node in to {
                    copied = copy(connect, image, from, node)
                        .await
                        .context(|| format!("copy image {image} from node {from} to node {node}"));
                    if copied.is_ok() {
                        break;
                    }
                }
                errors.extend(copied.err());
            }
            Step::Remove { .. } if project.is_some() => {}
            Step::Remove { node, tags } => {
                for tag in tags {
                    // It fails while a container uses the image; the next pass tries again.
                    if with_timeout(REQUEST_TIMEOUT, connect(node).remove_image(tag, false))
                        .await
                        .is_err()
                    {
                        break;
                    }
                }
            }
        }
    }
    Error::all(errors)
}

/// The platform of an image that a ready node has built or loaded, or of the one with this ID.
pub async fn platform(
    objects: &dyn Objects,
    connect: &Connect,
    image: &str,
) -> Result<Option<String>> {
    let cache = informer::read(objects, &[&NODE]).await?;
    let normalized = normalize(image);
    let has_image = |node: &Node| {
        let images = node.status.iter().flat_map(|status| &status.images);
        let mut all = images.flatten().filter_map(|entry| entry.names.as_ref());
        all.any(|names| {
            names.iter().any(|name| normalize(name) == normalized)
                && (is_cluster_image(image) || !names.iter().any(|name| name.contains('@')))
        })
    };
    let mut nodes = cache.nodes.all();
    let holder = nodes.find(|node| is_node_ready(node) && has_image(node));
    let Some(daemon) = holder.map(|node| connect(node.name())) else {
        return Ok(None);
    };
    let found = with_timeout(REQUEST_TIMEOUT, daemon.inspect_image(image)).await?;
    let platform = orc_host::image::platform::name(&found.os, &found.architecture);
    Ok(Some(platform))
}

/// Returns the needed images, the images of each node, and roughly how many objects were read.
async fn observe(
    objects: &dyn Objects,
    namespace: Option<&str>,
) -> Result<(BTreeSet<String>, ImagesByNode, usize)> {
    // Nodes are read first, so that the service for any image seen here is also seen below.
    let cache = informer::read(objects, &[&NODE]).await?;
    let names = |node: &Node| -> Vec<Vec<String>> {
        let images = node
            .status
            .iter()
            .flat_map(|status| status.images.iter().flatten());
        images.filter_map(|image| image.names.clone()).collect()
    };
    let ready = cache.nodes.all().filter(|node| is_node_ready(node));
    let by_node: ImagesByNode = ready
        .map(|node| {
            let is_full = node_condition(node, "DiskPressure") == Some("True");
            (
                node.name().to_owned(),
                NodeImages {
                    images: names(node),
                    is_full,
                },
            )
        })
        .collect();
    let referenced = workload_images(objects, namespace).await?;
    let size = referenced.len() + by_node.len();
    let (mut needed, tags): (BTreeSet<_>, BTreeSet<_>) = referenced
        .into_iter()
        .partition(|image| is_cluster_image(image));
    let tags = BTreeSet::from_iter(tags.iter().map(|tag| normalize(tag)));
    // A tag is copied by its ID, so that a copy never hides a newer build. A node that is down still resolves it.
    let (mut tagged, mut pulled) = (BTreeSet::new(), BTreeSet::new());
    for image in cache.nodes.all().flat_map(|node| names(node)) {
        let id = image
            .iter()
            .find(|name| name.starts_with("sha256:"))
            .cloned();
        if image.iter().any(|name| name.contains('@')) {
            pulled.extend(id);
        } else if image.iter().any(|name| tags.contains(&normalize(name))) {
            tagged.extend(id);
        }
    }
    needed.extend(tagged.difference(&pulled).cloned());
    Ok((needed, by_node, size))
}

/// The images of the workloads. Unlike [`crate::in_use`], this reads no pods, because it runs all the time.
async fn workload_images(objects: &dyn Objects, namespace: Option<&str>) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for group in service_groups_in(objects, namespace).await? {
        let images = group
            .service
            .current_and_previous_specs()
            .flat_map(|task| required_images(&task.container));
        found.extend(images.map(str::to_owned));
    }
    for kind in [&STATEFUL_SET, &CRON_JOB] {
        for workload in list_in(objects, kind, namespace).await? {
            let spec = workload
                .at(&["spec", "jobTemplate", "spec"])
                .unwrap_or(workload.get(&["spec"]));
            for field in ["initContainers", "containers"] {
                let containers = spec["template"]["spec"][field]
                    .as_array()
                    .into_iter()
                    .flatten();
                found.extend(
                    containers.filter_map(|entry| entry["image"].as_str().map(str::to_owned)),
                );
            }
        }
    }
    Ok(found)
}

fn plan<'a>(needed: &'a BTreeSet<String>, by_node: &'a ImagesByNode) -> Vec<Step<'a>> {
    let mut steps = Vec::new();
    // Removals come first, because `needed` is out of date after a long copy.
    for (node, NodeImages { images, .. }) in by_node {
        for names in images
            .iter()
            .filter(|names| !names.iter().any(|name| needed.contains(name)))
        {
            let copy_marker = names
                .iter()
                .find(|name| name.starts_with("sha256:"))
                .map(|id| copy_tag(id));
            if let Some(copy_marker) = names
                .iter()
                .find(|name| Some(*name) == copy_marker.as_ref())
            {
                let files = names.iter().filter(|name| name.starts_with(FILES_IMAGE));
                let tags = files.chain([copy_marker]).map(String::as_str).collect();
                steps.push(Step::Remove { node, tags });
            }
        }
    }
    for image in needed {
        let has = |node: &&str| {
            by_node[*node]
                .images
                .iter()
                .any(|names| names.contains(image))
        };
        let (holders, mut to): (Vec<_>, Vec<_>) = by_node.keys().map(String::as_str).partition(has);
        to.retain(|node| !by_node[*node].is_full);
        if (1..MIN_COPIES).contains(&holders.len()) && !to.is_empty() {
            to.sort_by_key(|node| by_node[*node].images.len());
            to.truncate(MAX_CANDIDATES);
            steps.push(Step::Copy {
                image,
                from: holders[0],
                to,
            });
        }
    }
    steps
}

async fn copy(connect: &Connect, image: &str, from: &str, to: &str) -> Result<()> {
    let target = connect(to);
    // The report may be out of date, and an image of the node's user must not be marked as a copy.
    match with_timeout(REQUEST_TIMEOUT, target.inspect_image(image)).await {
        Err(error) if error.kind() == Kind::NotFound => {}
        found => return found.map(drop),
    }
    let tar = with_timeout(
        REQUEST_TIMEOUT,
        connect(from).save_images(&[image.to_owned()]),
    )
    .await?;
    with_timeout(COPY_TIMEOUT, async {
        let mut progress = target.load_images(tar).await?;
        while progress.try_next().await?.is_some() {}
        let id = target.inspect_image(image).await?.id;
        target.tag_image(&id, &copy_tag(&id)).await
    })
    .await
}

async fn with_timeout<T>(limit: Duration, request: impl Future<Output = Result<T>>) -> Result<T> {
    let timed_out = |_| Error::timeout(format!("not done within {}s", limit.as_secs()));
    timeout(limit, request).await.map_err(timed_out)?
}
