//! The members of a context group, and the images that one builds for all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use futures_util::TryStreamExt as _;
use orc_base::{Context as _, Result};
use orc_compose::model::Project;
use orc_compose::model::service::Service;
use orc_compose::plan::{BuildPolicy, Up};
use orc_host::Host;
use orc_host::swarm::Membership;
use orc_terminal::out;
use parking_lot::Mutex;

/// One command's state for a whole group.
pub struct Group {
    pub members: Vec<String>,
    /// Those of the members that have had their turn.
    builds: Mutex<Vec<Build>>,
    /// The first member that runs each scheduled service.
    schedules: Mutex<BTreeMap<String, String>>,
}

#[derive(Clone)]
struct Build {
    member: String,
    host: Arc<dyn Host>,
    image: String,
    service: Service,
    architectures: BTreeSet<String>,
}

impl Build {
    fn has_same_result(&self, other: &Self) -> bool {
        let (own, service) = (&self.service, &other.service);
        (&self.image, &own.build, &own.platform)
            == (&other.image, &service.build, &service.platform)
            && self.architectures == other.architectures
    }
}

impl Group {
    pub fn new(members: Vec<String>) -> Arc<Self> {
        Arc::new(Self {
            members,
            builds: Mutex::default(),
            schedules: Mutex::default(),
        })
    }

    /// Returns an earlier member's equivalent build, or else records this one.
    fn source(&self, build: &Build) -> Option<Build> {
        let mut builds = self.builds.lock();
        let found = builds
            .iter()
            .find(|other| other.member != build.member && other.has_same_result(build))
            .cloned();
        builds.extend(found.is_none().then(|| build.clone()));
        found
    }
}

/// The member that a command currently acts on.
pub struct Member {
    pub name: String,
    pub group: Arc<Group>,
    /// The images that it gets from earlier members.
    shared: OnceLock<BTreeSet<String>>,
}

impl Member {
    pub fn new(name: &str, group: &Arc<Group>) -> Self {
        Self {
            name: name.into(),
            group: group.clone(),
            shared: OnceLock::new(),
        }
    }

    /// A warning for each scheduled service that an earlier member runs too.
    pub fn repeated_schedules(&self, project: &Project) -> Vec<String> {
        let mut schedules = self.group.schedules.lock();
        let services = project.services.values();
        let scheduled = services.filter(|service| service.schedule.is_some());
        Vec::from_iter(scheduled.filter_map(|service| {
            let (name, member) = (&service.name, &self.name);
            let first = schedules.entry(name.clone()).or_insert_with(|| member.clone());
            (*first != *member).then(|| format!(
                "service {name} has x-orc-schedule, and runs on both {first} and {member}: to run it once, define it only in one member's override file"
            ))
        }))
    }

    /// Copies the images that earlier members have built. Returns whether any was missing or different.
    pub async fn copy_images(
        &self,
        host: &Arc<dyn Host>,
        membership: &dyn Membership,
        project: &Project,
        up: &Up,
        dry_run: bool,
    ) -> Result<bool> {
        let architectures = match membership.nodes().await {
            Ok(nodes) => nodes
                .into_iter()
                .map(|node| node.architecture)
                .filter(|name| !name.is_empty())
                .collect(),
            Err(_) => BTreeSet::from([orc_host::image::platform::architecture(
                &host.info().await?.architecture,
            )
            .to_owned()]),
        };
        let (mut shared, mut has_changes) = (BTreeSet::new(), false);
        for service in up
            .scope(project)?
            .iter()
            .filter_map(|name| project.service(name))
            .filter(|service| service.build.is_some())
        {
            let image = service.image_name(&project.name);
            let build = Build {
                member: self.name.clone(),
                host: host.clone(),
                image: image.clone(),
                service: service.clone(),
                architectures: architectures.clone(),
            };
            let Some(source) = self
                .group
                .source(&build)
                .filter(|_| shared.insert(image.clone()))
            else {
                continue;
            };
            let (wanted, present) = tokio::join!(
                source.host.inspect_image(&image),
                host.inspect_image(&image)
            );
            // Without a build, the earlier member's image may be the older one.
            if present.is_ok_and(|present| {
                up.build == BuildPolicy::Never
                    || wanted.as_ref().is_ok_and(|wanted| wanted.id == present.id)
            }) {
                continue;
            }
            has_changes = true;
            out::note(&format!(
                "Image {image} {} copied from {}",
                if dry_run { "would be" } else { "is" },
                source.member
            ));
            if !dry_run {
                let copy = async {
                    let archive = source
                        .host
                        .save_images(std::slice::from_ref(&image))
                        .await?;
                    host.load_images(archive)
                        .await?
                        .try_for_each(async |_| Ok(()))
                        .await
                };
                copy.await
                    .context(|| format!("copy image {image} from {}", source.member))?;
                // This lets a node collect it later, like a build of its own. A single host keeps it.
                let _ = membership.adopt_image(&wanted?.id).await;
            }
        }
        self.shared.get_or_init(|| shared);
        Ok(has_changes)
    }

    /// The images that [`Self::copy_images`] has covered, which are neither built nor pulled.
    pub(crate) fn copied_images(&self) -> BTreeSet<String> {
        self.shared.get().cloned().unwrap_or_default()
    }
}
