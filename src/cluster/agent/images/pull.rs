//! Brings images to this machine: one transfer for all pods that wait for it.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::TryStreamExt as _;
use futures_util::future::{BoxFuture, FutureExt as _, Shared};
use orc_base::{Context, Error, Kind, Result};
use orc_host::image::{Credentials, Image, Progress};
use orc_host::project_files::{copy_tag, is_cluster_image};
use orc_host::stream::Stream;
use orc_kube::kinds::NODE;
use orc_kube::{ListOptions, Scope};
use serde_json::Value;
use tokio::sync::Semaphore;

use crate::agent::images::ledger::Ledger;
use crate::agent::images::source::{Others, Source, id_of_build, id_of_digest, is_pulled, sources};
use crate::agent::parts::Parts;

/// Transfers at the same time, at most.
const TRANSFERS: usize = 4;
/// How long a transfer may stand still.
const STALLED: Duration = Duration::from_secs(120);

/// An image that is here now.
#[derive(Debug, Clone)]
pub(crate) struct Got {
    /// The image.
    pub(crate) image: Arc<Image>,
    /// Who had it, and how long it took; nothing when it was here.
    pub(crate) from: Option<(Source, Duration)>,
}

type Transfer = Shared<BoxFuture<'static, Result<Got>>>;

/// What is asked for, how, and as whom.
#[derive(Clone, PartialEq)]
struct Asked {
    name: String,
    policy: String,
    accounts: Vec<Credentials>,
}

/// The images of a node's pods.
pub(crate) struct Images {
    pub(crate) ledger: Arc<Ledger>,
    parts: Parts,
    transfers: Mutex<Vec<(Asked, Transfer)>>,
    turns: Arc<Semaphore>,
}

impl Images {
    /// Those of this node.
    pub(crate) fn new(parts: Parts) -> Self {
        Self {
            ledger: Arc::new(Ledger::open(parts.settings.image_ledger.clone())),
            parts,
            transfers: Mutex::default(),
            turns: Arc::new(Semaphore::new(TRANSFERS)),
        }
    }

    /// Whether an image has to be brought here first, under a pull policy.
    pub(crate) async fn is_here(&self, name: &str, policy: &str) -> Result<Option<Arc<Image>>> {
        let here = self.here(name).await?;
        if let Some(image) = &here {
            self.ledger.touch(&image.id, self.parts.clock.now());
        }
        let stays = policy != "Always" || here.as_ref().is_some_and(|one| one.digests.is_empty());
        Ok(here.filter(|_| stays).map(Arc::new))
    }

    /// Brings an image here. Whoever asks for the same while it is on its way gets the same answer.
    pub(crate) async fn bring(
        &self,
        name: &str,
        policy: &str,
        accounts: Vec<Credentials>,
    ) -> Result<Got> {
        let asked = Asked {
            name: name.to_owned(),
            policy: policy.to_owned(),
            accounts,
        };
        let transfer = {
            let mut transfers = self
                .transfers
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            transfers.retain(|(_, transfer)| transfer.peek().is_none());
            match transfers.iter().find(|(other, _)| *other == asked) {
                Some((_, transfer)) => transfer.clone(),
                None => {
                    let transfer = self.begin(asked.clone());
                    transfers.push((asked, transfer.clone()));
                    transfer
                }
            }
        };
        transfer.await
    }

    /// Begins a transfer that goes on whoever stops waiting for it.
    fn begin(&self, asked: Asked) -> Transfer {
        let (parts, turns) = (self.parts.clone(), self.turns.clone());
        let ledger = self.ledger.clone();
        let work = tokio::spawn(async move {
            let _turn = turns.acquire().await;
            // The user may have the same image under another name.
            let mut of_user = parts.host.list_images().await?;
            of_user
                .retain(|image| ledger.get(image).is_none() && image.tags != [copy_tag(&image.id)]);
            let got = bring(&parts, &asked).await?;
            if got.from.is_some() && !of_user.iter().any(|image| image.id == got.image.id) {
                ledger.add(&got.image, false, parts.clock.now());
            }
            Ok::<_, Error>(got)
        });
        let work = work.map(|ended| match ended {
            Ok(result) => result,
            Err(_) => Err(Error::internal("the image transfer was interrupted")),
        });
        work.boxed().shared()
    }

    async fn here(&self, name: &str) -> Result<Option<Image>> {
        here(&self.parts, name).await
    }
}

async fn here(parts: &Parts, name: &str) -> Result<Option<Image>> {
    match parts.host.inspect_image(name).await {
        Ok(image) => Ok(Some(image)),
        Err(error) if error.kind() == Kind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

async fn bring(parts: &Parts, asked: &Asked) -> Result<Got> {
    let (name, accounts) = (asked.name.as_str(), asked.accounts.as_slice());
    let begun = parts.clock.now();
    let found = here(parts, name).await?;
    let others = holders(parts, name).await;
    let mut errors = Vec::new();
    for source in sources(name, &asked.policy, found.as_ref(), &others)? {
        match fetch(parts, name, &source, accounts).await {
            Ok(image) => {
                let took = parts.clock.now().since(begun);
                let from = (source != Source::Here).then_some((source, took));
                let image = Arc::new(image);
                return Ok(Got { image, from });
            }
            Err(error) => errors.push(error),
        }
    }
    // Without the registry, another node's copy will do. An archive has no digest, so it goes by its ID.
    if let Some(id) = id_of_digest(name, &others).filter(|_| asked.policy != "Always") {
        let by_id = Asked {
            name: id.clone(),
            ..asked.clone()
        };
        match Box::pin(bring(parts, &by_id)).await {
            Ok(got) => return Ok(got),
            Err(error) => errors.push(error),
        }
    }
    // The node that built it may be down, and the leader's copy has only the ID.
    if found.is_none()
        && let Some(id) = id_of_build(name, &listed(parts, &nodes(parts).await, true))
    {
        let by_id = Asked {
            name: id.clone(),
            ..asked.clone()
        };
        match Box::pin(bring(parts, &by_id)).await {
            Ok(got) => {
                parts.host.tag_image(id, name).await?;
                let image = Arc::new(parts.host.inspect_image(id).await?);
                return Ok(Got { image, ..got });
            }
            Err(error) => errors.push(error),
        }
    }
    Err(Error::all(errors)
        .err()
        .unwrap_or_else(|| Error::not_found(format!("image {name} not found"))))
}

/// What the other nodes say that they have. Nobody is known to have anything when the cluster cannot be asked.
pub(super) async fn others(parts: &Parts) -> Others {
    listed(parts, &nodes(parts).await, false)
}

/// Those of [`others`] that may be asked for `name`. Each node has only its own platform of a registry image.
async fn holders(parts: &Parts, name: &str) -> Others {
    let mut nodes = nodes(parts).await;
    let all = [false, true].map(|down| listed(parts, &nodes, down));
    if all.iter().any(|others| is_pulled(name, others)) {
        let architecture =
            |node: &orc_kube::Object| node.get(&["status", "nodeInfo", "architecture"]).clone();
        let own = nodes.iter().find(|node| node.name() == parts.node);
        let own = own.map(architecture).filter(|own| !own.is_null());
        nodes.retain(|node| own.as_ref().is_none_or(|own| *own == architecture(node)));
    }
    listed(parts, &nodes, false)
}

async fn nodes(parts: &Parts) -> Vec<orc_kube::Object> {
    let options = ListOptions {
        version: "0".to_owned(),
        ..ListOptions::default()
    };
    let list = parts.objects.list(&Scope::all(&NODE), &options).await;
    list.map(|list| list.items).unwrap_or_default()
}

/// The images of the other nodes that are `down`, or of those that are not.
fn listed(parts: &Parts, nodes: &[orc_kube::Object], down: bool) -> Others {
    // A request to a node that is down would have to time out first.
    let is_down = |node: &orc_kube::Object| {
        let mut conditions = node.list(&["status", "conditions"]).iter();
        conditions.any(|one| one["type"] == "Ready" && one["status"] == "Unknown")
    };
    let others = nodes
        .iter()
        .filter(|node| node.name() != parts.node && is_down(node) == down);
    let mut others: Others = others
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
    // Not everybody asks the same one first.
    let turn = parts.node.bytes().map(usize::from).sum::<usize>();
    let turn = turn % others.len().max(1);
    others.rotate_left(turn);
    others
}

async fn fetch(
    parts: &Parts,
    name: &str,
    source: &Source,
    accounts: &[Credentials],
) -> Result<Image> {
    match source {
        Source::Here => {}
        Source::Node(node) => {
            let tar = parts.peers.image(node, name).await;
            let tar = tar.context(|| format!("request the image from node {node}"))?;
            let loaded = parts.host.load_images(tar).await?;
            arrive(loaded)
                .await
                .context(|| format!("load the image from node {node}"))?;
            if is_cluster_image(name) {
                let id = parts.host.inspect_image(name).await?.id;
                parts.host.tag_image(&id, &copy_tag(&id)).await?;
            }
        }
        Source::Registry => pull(parts, name, accounts).await?,
    }
    parts.host.inspect_image(name).await
}

/// Tries each of the pod's accounts and then, as the kubelet does, the node's own credentials.
async fn pull(parts: &Parts, name: &str, accounts: &[Credentials]) -> Result<()> {
    let accounts = Vec::from_iter(accounts.iter().cloned().map(Some).chain([None]));
    let mut first_refusal = None;
    for account in accounts {
        let pulled = match parts.host.pull_image(name, None, account).await {
            Ok(progress) => arrive(progress).await,
            Err(error) => Err(error),
        };
        match pulled {
            // Some registries answer an expired token with 400, or hide the repository with 404.
            Err(error) if matches!(error.kind(), Kind::Denied | Kind::Invalid | Kind::NotFound) => {
                first_refusal.get_or_insert(error);
            }
            other => return other,
        }
    }
    Error::all(first_refusal)
}

/// Waits until a transfer has ended.
async fn arrive(mut progress: Stream<Progress>) -> Result<()> {
    loop {
        match tokio::time::timeout(STALLED, progress.try_next()).await {
            Ok(Ok(Some(_))) => {}
            Ok(Ok(None)) => return Ok(()),
            Ok(Err(error)) => return Err(error),
            Err(_) => {
                let seconds = STALLED.as_secs();
                return Err(Error::timeout(format!("no progress for {seconds}s")));
            }
        }
    }
}
