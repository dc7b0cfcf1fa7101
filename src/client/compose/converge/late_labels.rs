//! Completes the labels of a container with IDs that were unknown when the plan was made.

use std::borrow::Cow;
use std::collections::BTreeMap;

use orc_host::Host;
use orc_host::container::{ContainerSpec, Mount};

use crate::output::encode::Dialect;
use crate::state::config_hash::{self, SharedConfig};
use crate::state::labels;

/// Adds the labels that Compose compares and that depend on other containers and on mounted images.
/// A failed look-up is not reported here, because creating the container fails for the same reason.
pub(super) async fn complete<'s>(
    host: &dyn Host,
    mut spec: Cow<'s, ContainerSpec>,
    shared: &BTreeMap<String, SharedConfig>,
) -> Cow<'s, ContainerSpec> {
    if !spec.labels.contains_key(labels::CONFIG_HASH) {
        return spec;
    }
    let service = spec.labels.get(labels::SERVICE);
    if let Some(shared) = service.and_then(|service| shared.get(service)) {
        let mut ids = BTreeMap::new();
        for (service, name) in &shared.containers {
            if let Ok(container) = host.inspect_container(name).await {
                ids.insert(service.clone(), container.id);
            }
        }
        let config = config_hash::resolve_service_refs(&shared.config, |name| {
            ids.get(name).map(String::as_str)
        });
        let hash = config_hash::service_hash(&config, Dialect::V5);
        spec.to_mut()
            .labels
            .insert(labels::CONFIG_HASH.into(), hash);
    }
    let mut digests = Vec::new();
    for mount in &spec.mounts {
        if let Mount::Image { image, target, .. } = mount
            && let Ok(image) = host.inspect_image(image).await
        {
            digests.push(format!("{target}={}", image.id));
        }
    }
    if !digests.is_empty() {
        digests.sort();
        let label = labels::IMAGE_VOLUME_DIGEST.into();
        spec.to_mut().labels.insert(label, digests.join(","));
    }
    spec
}
