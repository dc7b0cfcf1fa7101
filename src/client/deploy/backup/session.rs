//! Follows the daemon's backup operations, and copies data from an open backup or snapshot.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use orc_base::units::format_bytes;
use orc_base::{Context, Error, Result};
use orc_host::backup::{Backups, Event, Item, Manifest, Origin, Scope};
use orc_host::stream::{Bytes, Stream};
use orc_host::swarm::{Availability, Node, NodeState};
use orc_terminal::{escape, out, terminal};

/// Without a terminal, progress is a line this often.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// The result of an operation. A session or replica exists until this is dropped.
pub struct Finished {
    pub id: String,
    pub has_warned: bool,
    _events: Stream<Event>,
}

/// Prints an operation's progress to stderr.
pub async fn follow(mut events: Stream<Event>) -> Result<Finished> {
    let (mut printed, mut is_drawn, mut has_warned) = (Instant::now(), false, false);
    loop {
        let event = events.next().await;
        if std::mem::take(&mut is_drawn) {
            out::error_bytes(format!("\r{:40}\r", "").as_bytes());
        }
        match event {
            Some(Ok(Event::Step(text))) => out::note(&escape::line(&text)),
            Some(Ok(Event::Warning(text))) => {
                has_warned = true;
                out::warning(&text);
            }
            Some(Ok(Event::Bytes { done, total })) => {
                let text = if total == 0 {
                    format_bytes(done)
                } else {
                    format!("{} of {}", format_bytes(done), format_bytes(total))
                };
                is_drawn = terminal::stderr_is_terminal();
                if is_drawn {
                    out::error_bytes(text.as_bytes());
                } else if printed.elapsed() >= LINE_INTERVAL {
                    printed = Instant::now();
                    out::note(&text);
                }
            }
            Some(Ok(Event::Failed(text))) => return Err(Error::conflict(text)),
            Some(Ok(Event::Done(id))) => {
                return Ok(Finished {
                    id,
                    has_warned,
                    _events: events,
                });
            }
            Some(Err(_)) | None => {
                return Err(Error::unavailable(
                    "lost the connection to the daemon: no data was lost; run the command again",
                ));
            }
        }
    }
}

/// Makes a backup, and returns its ID and whether it is partial.
pub async fn create(
    backups: &dyn Backups,
    policy: orc_host::backup::Policy,
) -> Result<(String, bool)> {
    let repository = policy.repository.clone();
    let created = follow(backups.create(policy).await?).await?;
    let is_partial = created.has_warned
        && backups
            .list(repository)
            .await?
            .iter()
            .any(|backup| backup.id == created.id && backup.is_partial);
    Ok((created.id, is_partial))
}

/// An open backup or snapshot.
pub struct Session {
    pub manifest: Manifest,
    source: Arc<dyn Backups>,
    opened: Finished,
    /// The daemon's index of each item, if some were dropped.
    indexes: Vec<usize>,
    /// Another daemon that receives the data, through this client.
    receiver: Option<Arc<dyn Backups>>,
}

impl Session {
    pub async fn open(
        source: Arc<dyn Backups>,
        origin: Origin,
        receiver: Option<Arc<dyn Backups>>,
    ) -> Result<Self> {
        let opened = follow(source.open(origin).await?).await?;
        Ok(Self {
            manifest: source.manifest(&opened.id).await?,
            source,
            opened,
            indexes: Vec::new(),
            receiver,
        })
    }

    pub(super) fn retain_items(&mut self, mut keep: impl FnMut(&mut Item) -> bool) {
        let all = std::mem::take(&mut self.manifest.items)
            .into_iter()
            .enumerate();
        (self.indexes, self.manifest.items) = all
            .filter_map(|(index, mut item)| keep(&mut item).then_some((self.index(index), item)))
            .unzip();
    }

    /// Drops the items that no service mounted, and returns their titles.
    pub fn drop_left_behind(&mut self) -> Vec<String> {
        let (left, mut titles) = (std::mem::take(&mut self.manifest.left_behind), Vec::new());
        self.retain_items(|item| {
            titles.extend(left.contains(&item.path).then(|| item.title()));
            !left.contains(&item.path)
        });
        titles
    }

    fn index(&self, item: usize) -> usize {
        self.indexes.get(item).copied().unwrap_or(item)
    }

    /// Finds a volume by its key, name or claim, or a bind source by its path.
    pub(super) fn find_item(&self, name: &str) -> Result<usize> {
        let declared = match &self.manifest.scope {
            Scope::Project(project) => project.compose["volumes"][name]["name"].as_str(),
            Scope::Namespace(_) => self
                .manifest
                .objects
                .iter()
                .filter(|object| object["metadata"]["name"] == name)
                .find_map(|claim| claim["spec"]["volumeName"].as_str()),
            Scope::ClusterState => None,
        };
        let titles = [
            name.trim_end_matches('/').to_owned(),
            format!("volume {}", declared.unwrap_or(name)),
        ];
        let data = || {
            self.manifest
                .items
                .iter()
                .enumerate()
                .filter(|(_, item)| item.source().is_some())
        };
        match Vec::from_iter(data().filter(|(_, item)| titles.contains(&item.title())))[..] {
            [(index, _)] => Ok(index),
            [] => Err(Error::not_found(format!(
                "the backup has no `{name}`, only {}",
                Vec::from_iter(data().map(|(_, item)| item).map(Item::title)).join(", ")
            ))),
            _ => Err(Error::unsupported(format!(
                "the backup has `{name}` of several nodes: restore the whole project"
            ))),
        }
    }

    pub async fn read(&self, item: usize) -> Result<Stream<Bytes>> {
        out::note(&escape::line(&format!(
            "Copying {}",
            self.manifest.items[item].title()
        )));
        self.source.read(&self.opened.id, self.index(item)).await
    }

    /// Copies an item into a replica on `node`.
    pub(super) async fn stage(&self, item: usize, node: &str) -> Result<Finished> {
        let title = self.manifest.items[item].title();
        let staged = async {
            follow(match &self.receiver {
                Some(receiver) => receiver.stage_archive(self.read(item).await?, node).await?,
                None => {
                    out::note(&escape::line(&format!("Copying {title}")));
                    self.source
                        .stage(&self.opened.id, self.index(item), node)
                        .await?
                }
            })
            .await
        };
        staged.await.context(|| format!("copy {title}"))
    }
}

pub(super) fn can_run_tasks(node: &Node) -> bool {
    node.state == NodeState::Ready && node.spec.availability == Availability::Active
}

/// The node for data that was on `former`: that one if it can run tasks, or else preferably `local`.
pub(super) fn choose_node(nodes: &[Node], former: &str, local: &str) -> String {
    let usable = nodes.iter().filter(|node| can_run_tasks(node));
    usable
        .max_by_key(|node| (node.name == former, node.name == local))
        .map_or(local, |node| &node.name)
        .to_owned()
}
