//! Pulls images from other nodes or from registries. Concurrent requests for the same image share one
//! transfer.

use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use futures_util::future::{BoxFuture, FutureExt as _, Shared};
use orc_base::{Context, Error, Kind, Result};
use orc_host::image::{Credentials, Image, Progress};
use orc_host::stream::Stream;
use orc_host::volume::project_files::{copy_tag, is_cluster_image};
use orc_kube::kinds::NODE;
use orc_kube::{ListOptions, Scope};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::Semaphore;

use crate::config::AgentDeps;
use crate::images::fan_out::FanOut;
use crate::images::ledger::ImageLedger;
use crate::images::source::{PeerImages, Source, built_image_id, id_by_digest, is_pulled, sources};

const MAX_CONCURRENT_PULLS: usize = 4;
/// How long a transfer may go without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// The depth of the tree along which an image spreads. Outdated referrals could form a cycle.
const MAX_REFERRALS: usize = 16;
/// How often, and at what interval, a prefetch looks for the image. A node reports a new one with a delay.
const PREFETCH_ATTEMPTS: (u32, Duration) = (10, Duration::from_millis(100));

/// An image that is now present locally.
#[derive(Debug, Clone)]
pub(crate) struct Pulled {
    pub(crate) image: Arc<Image>,
    /// The source and the duration of the transfer. `None` if the image was already present.
    pub(crate) from: Option<(Source, Duration)>,
}

type Transfer = Shared<BoxFuture<'static, Result<Pulled>>>;

/// Equal requests share one transfer.
#[derive(Clone, PartialEq)]
struct PullRequest {
    name: String,
    policy: String,
    credentials: Vec<Credentials>,
}

/// Pulls the images for this node's pods.
pub(crate) struct ImagePuller {
    pub(crate) ledger: Arc<ImageLedger>,
    deps: AgentDeps,
    transfers: Mutex<Vec<(PullRequest, Transfer)>>,
    permits: Arc<Semaphore>,
    fan_out: Mutex<FanOut>,
}

impl ImagePuller {
    pub(crate) fn new(deps: AgentDeps) -> Self {
        Self {
            ledger: Arc::new(ImageLedger::open(deps.settings.image_ledger.clone())),
            deps,
            transfers: Mutex::default(),
            fan_out: Mutex::default(),
            permits: Arc::new(Semaphore::new(MAX_CONCURRENT_PULLS)),
        }
    }

    /// The local image, or `None` if the pull policy requires a pull.
    pub(crate) async fn find_local(&self, name: &str, policy: &str) -> Result<Option<Arc<Image>>> {
        let local = self.local_image(name).await?;
        if let Some(image) = &local {
            self.ledger.touch(&image.id, self.deps.clock.now());
        }
        let is_usable =
            policy != "Always" || local.as_ref().is_some_and(|image| image.digests.is_empty());
        Ok(local.filter(|_| is_usable).map(Arc::new))
    }

    /// Pulls an image, or joins an identical pull that is in progress.
    pub(crate) async fn pull(
        &self,
        name: &str,
        policy: &str,
        credentials: Vec<Credentials>,
    ) -> Result<Pulled> {
        let request = PullRequest {
            name: name.to_owned(),
            policy: policy.to_owned(),
            credentials,
        };
        let transfer = {
            let mut transfers = self.transfers.lock();
            transfers.retain(|(_, transfer)| transfer.peek().is_none());
            match transfers.iter().find(|(other, _)| *other == request) {
                Some((_, transfer)) => transfer.clone(),
                None => {
                    let transfer = self.spawn_transfer(request.clone());
                    transfers.push((request, transfer.clone()));
                    transfer
                }
            }
        };
        transfer.await
    }

    /// Fetches an image that another node has, unless it is present.
    pub(crate) async fn prefetch(&self, name: &str) -> Result<()> {
        let (policy, (attempts, interval)) = ("IfNotPresent", PREFETCH_ATTEMPTS);
        for _ in 0..attempts {
            if self.find_local(name, policy).await?.is_some() {
                return Ok(());
            }
            let sources = sources(
                name,
                policy,
                None,
                &compatible_peers(&self.deps, name).await,
            );
            if matches!(sources.as_deref(), Ok([Source::Node(_), ..])) {
                return self.pull(name, policy, Vec::new()).await.map(drop);
            }
            tokio::time::sleep(interval).await;
        }
        Err(Error::not_found(format!("no other node has image {name}")))
    }

    /// The node that `caller` should ask for an image instead of this one. Waits for the image if it is being pulled.
    pub(crate) async fn referral(&self, name: &str, caller: &str) -> Result<Option<String>> {
        let running = Vec::from_iter(
            self.transfers
                .lock()
                .iter()
                .filter(|(request, _)| request.name == name)
                .map(|(_, transfer)| transfer.clone()),
        );
        if self.local_image(name).await?.is_none() {
            futures_util::future::join_all(running).await;
        }
        // A recipient has the image only under the name that it asked for.
        let key = format!("{name} {}", self.deps.host.inspect_image(name).await?.id);
        let mut fan_out = self.fan_out.lock();
        Ok(fan_out.refer(key, caller, self.deps.clock.now()))
    }

    /// Spawns a transfer, which continues even if all callers stop waiting.
    fn spawn_transfer(&self, request: PullRequest) -> Transfer {
        let (deps, permits) = (self.deps.clone(), self.permits.clone());
        let ledger = self.ledger.clone();
        let task = tokio::spawn(async move {
            let _permit = permits.acquire().await;
            // The user may have the same image under another name.
            let mut user_images = deps.host.list_images().await?;
            user_images
                .retain(|image| ledger.get(image).is_none() && image.tags != [copy_tag(&image.id)]);
            let pulled = pull_from_sources(&deps, &request).await?;
            if pulled.from.is_some() && !user_images.iter().any(|image| image.id == pulled.image.id)
            {
                ledger.add(&pulled.image, false, deps.clock.now());
            }
            Ok::<_, Error>(pulled)
        });
        let task = task.map(|joined| match joined {
            Ok(result) => result,
            Err(_) => Err(Error::internal("the image transfer was interrupted")),
        });
        task.boxed().shared()
    }

    async fn local_image(&self, name: &str) -> Result<Option<Image>> {
        local_image(&self.deps, name).await
    }
}

async fn local_image(deps: &AgentDeps, name: &str) -> Result<Option<Image>> {
    match deps.host.inspect_image(name).await {
        Ok(image) => Ok(Some(image)),
        Err(error) if error.kind() == Kind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

async fn pull_from_sources(deps: &AgentDeps, request: &PullRequest) -> Result<Pulled> {
    let (name, credentials) = (request.name.as_str(), request.credentials.as_slice());
    let started = deps.clock.now();
    let found = local_image(deps, name).await?;
    let peers = compatible_peers(deps, name).await;
    let mut errors = Vec::new();
    let mut sources = sources(name, &request.policy, found.as_ref(), &peers)?;
    if let Some(Source::Node(holder)) = sources.first()
        && let Some(node) = follow_referrals(deps, holder, name).await
    {
        sources.retain(|source| *source != Source::Node(node.clone()));
        sources.insert(0, Source::Node(node));
    }
    for source in sources {
        match fetch_from(deps, name, &source, credentials).await {
            Ok(image) => {
                let elapsed = deps.clock.now().since(started);
                let from = (source != Source::Local).then_some((source, elapsed));
                let image = Arc::new(image);
                return Ok(Pulled { image, from });
            }
            Err(error) => errors.push(error),
        }
    }
    // If the registry fails, another node's copy will do. An image archive has no digest, so it is requested
    // by ID.
    if let Some(id) = id_by_digest(name, &peers).filter(|_| request.policy != "Always") {
        let by_id = PullRequest {
            name: id.clone(),
            ..request.clone()
        };
        match Box::pin(pull_from_sources(deps, &by_id)).await {
            Ok(pulled) => return Ok(pulled),
            Err(error) => errors.push(error),
        }
    }
    // The node that built it may be down, and the leader's copy has only the ID.
    if found.is_none()
        && let Some(id) =
            built_image_id(name, &reported_images(deps, &list_nodes(deps).await, true))
    {
        let by_id = PullRequest {
            name: id.clone(),
            ..request.clone()
        };
        match Box::pin(pull_from_sources(deps, &by_id)).await {
            Ok(pulled) => {
                deps.host.tag_image(id, name).await?;
                let image = Arc::new(deps.host.inspect_image(id).await?);
                return Ok(Pulled { image, ..pulled });
            }
            Err(error) => errors.push(error),
        }
    }
    Err(Error::all(errors)
        .err()
        .unwrap_or_else(|| Error::not_found(format!("image {name} not found"))))
}

/// Follows the referrals of `holder`. Returns the last node that has the image, or `None` if `holder` does not
/// answer.
async fn follow_referrals(deps: &AgentDeps, holder: &str, name: &str) -> Option<String> {
    let (mut last, mut next) = (None, Some(holder.to_owned()));
    for _ in 0..MAX_REFERRALS {
        let Some(node) = next else { break };
        let Ok(Ok(referral)) =
            tokio::time::timeout(STALL_TIMEOUT, deps.peers.image_referral(&node, name)).await
        else {
            break;
        };
        (last, next) = (Some(node), referral);
    }
    last
}

/// The images in the status of the other live nodes. Empty if the API is unreachable.
pub(crate) async fn peer_images(deps: &AgentDeps) -> PeerImages {
    reported_images(deps, &list_nodes(deps).await, false)
}

/// The part of [`peer_images`] that can serve `name`. A node has only its own platform's variant of a
/// registry image.
async fn compatible_peers(deps: &AgentDeps, name: &str) -> PeerImages {
    let mut nodes = list_nodes(deps).await;
    let all = [false, true].map(|down| reported_images(deps, &nodes, down));
    if all.iter().any(|peers| is_pulled(name, peers)) {
        let architecture =
            |node: &orc_kube::Object| node.get(&["status", "nodeInfo", "architecture"]).clone();
        let own = nodes.iter().find(|node| node.name() == deps.node);
        let own = own.map(architecture).filter(|own| !own.is_null());
        nodes.retain(|node| own.as_ref().is_none_or(|own| *own == architecture(node)));
    }
    reported_images(deps, &nodes, false)
}

async fn list_nodes(deps: &AgentDeps) -> Vec<orc_kube::Object> {
    let options = ListOptions {
        version: "0".to_owned(),
        ..ListOptions::default()
    };
    let list = deps.objects.list(&Scope::all(&NODE), &options).await;
    list.map(|list| list.items).unwrap_or_default()
}

/// The images of the other nodes: those that are down if `down` is set, otherwise the live ones.
fn reported_images(deps: &AgentDeps, nodes: &[orc_kube::Object], down: bool) -> PeerImages {
    // A request to a node that is down would have to time out first.
    let is_down = |node: &orc_kube::Object| {
        let mut conditions = node.list(&["status", "conditions"]).iter();
        conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "Unknown")
    };
    let peers = nodes
        .iter()
        .filter(|node| node.name() != deps.node && is_down(node) == down);
    let mut peers: PeerImages = peers
        .map(|node| {
            let images = node.list(&["status", "images"]).iter();
            let names = images.map(|image| {
                let names = image["names"].as_array().into_iter().flatten();
                let names = names.filter_map(Value::as_str);
                names.map(str::to_owned).collect()
            });
            (node.name().to_owned(), names.collect())
        })
        .collect();
    // Spreads the load: each node starts with a different peer.
    let offset = deps.node.bytes().map(usize::from).sum::<usize>();
    let offset = offset % peers.len().max(1);
    peers.rotate_left(offset);
    peers
}

async fn fetch_from(
    deps: &AgentDeps,
    name: &str,
    source: &Source,
    credentials: &[Credentials],
) -> Result<Image> {
    match source {
        Source::Local => {}
        Source::Node(node) => {
            let tar = deps.peers.image(node, name).await;
            let tar = tar.context(|| format!("request the image from node {node}"))?;
            let loaded = deps.host.load_images(tar).await?;
            wait_for_transfer(loaded)
                .await
                .context(|| format!("load the image from node {node}"))?;
            if is_cluster_image(name) {
                let id = deps.host.inspect_image(name).await?.id;
                deps.host.tag_image(&id, &copy_tag(&id)).await?;
            }
        }
        Source::Registry => pull_from_registry(deps, name, credentials).await?,
    }
    deps.host.inspect_image(name).await
}

/// Tries each of the pod's credentials and then, as the kubelet does, the node's own.
async fn pull_from_registry(
    deps: &AgentDeps,
    name: &str,
    credentials: &[Credentials],
) -> Result<()> {
    let credentials = Vec::from_iter(credentials.iter().cloned().map(Some).chain([None]));
    let mut first_error = None;
    for credential in credentials {
        let pulled = match deps.host.pull_image(name, None, credential).await {
            Ok(progress) => wait_for_transfer(progress).await,
            Err(error) => Err(error),
        };
        match pulled {
            // Some registries answer an expired token with 400, or hide the repository with 404.
            Err(error) if matches!(error.kind(), Kind::Denied | Kind::Invalid | Kind::NotFound) => {
                first_error.get_or_insert(error);
            }
            other => return other,
        }
    }
    Error::all(first_error)
}

/// Waits for a transfer to finish, and fails if it stalls.
async fn wait_for_transfer(mut progress: Stream<Progress>) -> Result<()> {
    loop {
        match tokio::time::timeout(STALL_TIMEOUT, progress.try_next()).await {
            Ok(Ok(Some(_))) => {}
            Ok(Ok(None)) => return Ok(()),
            Ok(Err(error)) => return Err(error),
            Err(_) => {
                let seconds = STALL_TIMEOUT.as_secs();
                return Err(Error::timeout(format!("no progress for {seconds}s")));
            }
        }
    }
}
