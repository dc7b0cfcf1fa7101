//! The platforms of an image, and those that a project's images are built for.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use orc_base::Result;
use orc_host::Host;
use orc_host::image::Image;
use orc_host::image::platform::{self};
use orc_host::swarm::Membership;
use orc_host::volume::project_files::is_cluster_image;
use orc_notation::reference::Reference;
use serde::{Deserialize, Serialize};

use crate::job::notice::Notice;
use crate::model::Project;
use crate::plan::{Action, Plan};

/// The time allowed for the registry or another node to report an image's platforms.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The platforms of an image, or an empty list if they are unknown. `deployed` are the platforms that its
/// service already records for this name.
pub async fn image_platforms(
    host: &dyn Host,
    membership: &dyn Membership,
    name: &str,
    deployed: &[String],
) -> Result<Vec<String>> {
    let has_digest = name.contains('@');
    let local = host.inspect_image(name).await.ok();
    if let Some(image) = &local
        && !has_digest
        && !is_on_registry(name, image)
    {
        return Ok(vec![local_image_platform(image)]);
    }
    if (has_digest || is_cluster_image(name)) && !deployed.is_empty() {
        return Ok(deployed.to_vec());
    }
    // Like the nodes themselves, prefer another node's build to the registry.
    if local.is_none() && !has_digest {
        let found = tokio::time::timeout(LOOKUP_TIMEOUT, membership.image_platform(name));
        if let Ok(Ok(Some(platform))) = found.await {
            return Ok(vec![platform]);
        }
    }
    if !is_cluster_image(name)
        && let Ok(Ok(found)) =
            tokio::time::timeout(LOOKUP_TIMEOUT, host.resolve_image(name, None)).await
    {
        let mut all = Vec::from_iter(found.platforms.iter().map(|text| normalized(text)));
        all.sort();
        all.dedup();
        return Ok(all);
    }
    Ok(if deployed.is_empty() {
        local.iter().map(local_image_platform).collect()
    } else {
        deployed.to_vec()
    })
}

/// Whether the image was pulled from the repository of `name`, or pushed to it. The registry may then have more platforms.
fn is_on_registry(name: &str, image: &Image) -> bool {
    let repository = |text: &str| Reference::parse(text).ok().map(|name| name.familiar_name());
    let mut digests = image.digests.iter();
    !is_cluster_image(name) && digests.any(|digest| repository(digest) == repository(name))
}

pub fn local_image_platform(image: &Image) -> String {
    platform::name(&image.os, &image.architecture)
}

pub fn normalized(text: &str) -> String {
    match text.split_once('/') {
        Some((os, architecture)) => platform::name(os, architecture),
        None if text == "linux" => platform::name(text, ""),
        None => platform::name("linux", text),
    }
}

/// The services whose images are built or pulled for a certain platform.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct BuildPlatforms {
    /// The architecture of the node that builds.
    pub builder: String,
    /// By service.
    pub architectures: BTreeMap<String, String>,
}

impl BuildPlatforms {
    pub fn apply<'p>(&self, project: &'p Project) -> Cow<'p, Project> {
        let mut project = Cow::Borrowed(project);
        for (name, architecture) in &self.architectures {
            if let Some(service) = project.to_mut().services.get_mut(name) {
                service.platform = Some(platform::name("linux", architecture));
            }
        }
        project
    }

    /// A notice for each build of `plan` that the builder could not run itself.
    pub fn cross_builds(&self, plan: &Plan) -> Vec<Notice> {
        Vec::from_iter(plan.operations().iter().filter_map(|step| {
            let Action::BuildImage { image, .. } = &step.action else {
                return None;
            };
            let architecture = self.architectures.get(step.service.as_ref()?)?;
            (*architecture != self.builder).then(|| Notice::CrossBuild {
                image: image.clone(),
                platform: platform::name("linux", architecture),
                builder: self.builder.clone(),
            })
        }))
    }
}
