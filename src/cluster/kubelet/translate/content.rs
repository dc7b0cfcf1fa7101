//! Builds the files of ConfigMap, Secret, downward API and projected volumes.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{
    DownwardAPIVolumeFile, KeyToPath, ServiceAccountTokenProjection, Volume, VolumeProjection,
};
use orc_base::{Context as _, Error, Result};
use orc_host::container::{ContainerSpec, Content};
use orc_host::volume::{Access, VolumeFile};
use orc_swarm::extras::{Payloads, render, variables};

use crate::desired::{DesiredPod, PodContainer};
use crate::projected::TokenRequest;
use crate::translate::inputs::{PodInputs, SourceKind};
use crate::translate::volumes::{fs_group, mounts_of};
use crate::translate::{downward_api, env};

/// The ConfigMap with the API server's CA certificate, present in every namespace.
const ROOT_CA_CONFIG_MAP: &str = "kube-root-ca.crt";

/// A pod's service account tokens.
pub(crate) type Tokens = BTreeMap<TokenRequest, Vec<u8>>;

/// One source of a volume's files.
enum Projection<'v> {
    Data {
        kind: SourceKind,
        name: &'v str,
        items: Option<&'v [KeyToPath]>,
        optional: bool,
    },
    DownwardApi(&'v [DownwardAPIVolumeFile]),
    Token(&'v ServiceAccountTokenProjection),
    Unknown,
}

fn projections(volume: &Volume) -> Vec<Projection<'_>> {
    if let Some(map) = &volume.config_map {
        return vec![Projection::Data {
            kind: SourceKind::ConfigMap,
            name: &map.name,
            items: map.items.as_deref(),
            optional: map.optional == Some(true),
        }];
    }
    if let Some(secret) = &volume.secret {
        return vec![Projection::Data {
            kind: SourceKind::Secret,
            name: secret.secret_name.as_deref().unwrap_or_default(),
            items: secret.items.as_deref(),
            optional: secret.optional == Some(true),
        }];
    }
    if let Some(downward) = &volume.downward_api {
        return vec![Projection::DownwardApi(
            downward.items.as_deref().unwrap_or_default(),
        )];
    }
    let sources = volume.projected.iter().flat_map(|all| &all.sources);
    sources.flatten().map(projection).collect()
}

fn projection(source: &VolumeProjection) -> Projection<'_> {
    if let Some(map) = &source.config_map {
        return Projection::Data {
            kind: SourceKind::ConfigMap,
            name: &map.name,
            items: map.items.as_deref(),
            optional: map.optional == Some(true),
        };
    }
    if let Some(secret) = &source.secret {
        return Projection::Data {
            kind: SourceKind::Secret,
            name: &secret.name,
            items: secret.items.as_deref(),
            optional: secret.optional == Some(true),
        };
    }
    if let Some(downward) = &source.downward_api {
        return Projection::DownwardApi(downward.items.as_deref().unwrap_or_default());
    }
    match &source.service_account_token {
        Some(token) => Projection::Token(token),
        None => Projection::Unknown,
    }
}

/// The ConfigMaps and Secrets that a volume refers to.
pub(crate) fn sources(volume: &Volume) -> BTreeSet<(SourceKind, String)> {
    let projected = projections(volume).into_iter();
    let named = projected.filter_map(|source| match source {
        Projection::Data { kind, name, .. } => Some((kind, name.to_owned())),
        Projection::DownwardApi(_) | Projection::Token(_) | Projection::Unknown => None,
    });
    named.collect()
}

/// Whether a volume needs periodic refreshes. The cluster's CA certificate does not: it is re-read whenever
/// the token next to it is renewed.
pub(crate) fn needs_refresh(volume: &Volume) -> bool {
    projections(volume).iter().any(|source| match source {
        Projection::Data { name, .. } => *name != ROOT_CA_CONFIG_MAP,
        Projection::DownwardApi(items) => items.iter().any(|item| {
            let field = item.field_ref.as_ref();
            // The others are resources, which a resize changes.
            field.is_none_or(|field| {
                ["metadata.labels", "metadata.annotations"]
                    .iter()
                    .any(|map| field.field_path.starts_with(map))
            })
        }),
        Projection::Token(_) | Projection::Unknown => false,
    })
}

/// The service account tokens that a volume needs.
pub(crate) fn tokens(volume: &Volume) -> BTreeSet<TokenRequest> {
    let projected = projections(volume).into_iter();
    let requests = projected.filter_map(|source| match source {
        Projection::Token(token) => Some(token_request(token)),
        Projection::Data { .. } | Projection::DownwardApi(_) | Projection::Unknown => None,
    });
    requests.collect()
}

fn token_request(token: &ServiceAccountTokenProjection) -> TokenRequest {
    let audience = token.audience.clone().unwrap_or_default();
    (audience, token.expiration_seconds.unwrap_or(3600))
}

/// The files of a volume. For a file that is mounted on its own, the pod's extras annotation may set the
/// owner or mark it as a template.
pub(crate) fn files(
    desired: &DesiredPod,
    volume: &Volume,
    inputs: &PodInputs,
    tokens: &Tokens,
) -> Result<Vec<VolumeFile>> {
    // If two sources have the same path, the later one wins.
    let projected = projected_files(desired, volume, inputs, tokens)?;
    let mut paths = BTreeSet::new();
    let mut files: Vec<VolumeFile> = projected
        .into_iter()
        .rev()
        .filter(|file| paths.insert(file.path.clone()))
        .collect();
    files.reverse();
    let extras = desired.extras()?;
    let mounts = desired
        .containers
        .iter()
        .flat_map(|container| mounts_of(container).map(move |mount| (container, mount)));
    for (container, mount) in mounts.filter(|(_, mount)| mount.name == volume.name) {
        let container_extras = extras.for_container(container.name());
        let owner = container_extras
            .and_then(|container_extras| container_extras.owners.get(&mount.mount_path));
        let file = files
            .iter_mut()
            .find(|file| Some(&file.path) == mount.sub_path.as_ref());
        let Some(file) = file else { continue };
        if let Some((uid, gid)) = owner {
            (file.access.uid, file.access.gid) = (*uid, *gid);
        }
        if container_extras
            .is_some_and(|container_extras| container_extras.templates.contains(&mount.mount_path))
        {
            let template_vars =
                extras.template_variables(&variables::for_task(&desired.pod, &inputs.node));
            let text = String::from_utf8_lossy(&file.content.0);
            let rendered = render(
                &text,
                &template_vars,
                Some(payloads(desired, container, inputs, tokens)?),
            );
            let rendered = rendered.context(|| format!("render {}", mount.mount_path))?;
            file.content = Content(rendered.into_bytes());
        }
    }
    Ok(files)
}

/// The environment variables, secrets and configs that a container's file templates can refer to.
fn payloads(
    desired: &DesiredPod,
    container: &PodContainer,
    inputs: &PodInputs,
    tokens: &Tokens,
) -> Result<Payloads> {
    let mut payloads = Payloads::default();
    let plain = env::variables(desired, container, inputs)?;
    payloads.env.extend(
        plain
            .iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned())),
    );
    let mut extra_spec = ContainerSpec::default();
    let template_vars = variables::for_task(&desired.pod, &inputs.node);
    desired
        .extras()?
        .apply_to_container(container.name(), &mut extra_spec, &template_vars)?;
    for (name, value) in extra_spec
        .env
        .iter()
        .filter_map(|text| text.split_once('='))
    {
        payloads.env.insert(name.to_owned(), value.to_owned());
    }
    for volume in desired.spec().volumes.iter().flatten() {
        let entries = match (&volume.secret, &volume.config_map) {
            (Some(_), _) => &mut payloads.secrets,
            (_, Some(_)) => &mut payloads.configs,
            _ => continue,
        };
        for mount in mounts_of(container).filter(|mount| mount.name == volume.name) {
            if let Some(file) = projected_files(desired, volume, inputs, tokens)?.first() {
                let text = String::from_utf8_lossy(&file.content.0);
                entries.insert(mount.mount_path.clone(), text.into_owned());
            }
        }
    }
    Ok(payloads)
}

fn projected_files(
    desired: &DesiredPod,
    volume: &Volume,
    inputs: &PodInputs,
    tokens: &Tokens,
) -> Result<Vec<VolumeFile>> {
    let group = fs_group(desired);
    let access = |mode: u32| Access {
        uid: 0,
        gid: group.unwrap_or(0),
        // The pod's `fsGroup` must be able to read the files.
        mode: if group.is_some() { mode | 0o440 } else { mode },
    };
    let volume_mode = default_mode(volume);
    let mode = |explicit: Option<i32>| {
        access(
            explicit
                .and_then(|explicit| u32::try_from(explicit).ok())
                .unwrap_or(volume_mode),
        )
    };
    let file = |path: &str, content: Vec<u8>, access| VolumeFile {
        path: path.to_owned(),
        content: Content(content),
        access,
    };
    let mut files = Vec::new();
    for source in projections(volume) {
        match source {
            Projection::Data {
                kind,
                name,
                items,
                optional,
            } => {
                let Some(data) = inputs.data(kind, name, optional)? else {
                    continue;
                };
                let Some(items) = items.filter(|items| !items.is_empty()) else {
                    let all = data.entries.iter();
                    files.extend(all.map(|(key, value)| file(key, value.clone(), mode(None))));
                    continue;
                };
                for item in items {
                    match data.entries.get(&item.key) {
                        Some(value) => files.push(file(&item.path, value.clone(), mode(item.mode))),
                        None if optional => {}
                        None => {
                            let problem = match kind {
                                SourceKind::ConfigMap => {
                                    "configmap references non-existent config key"
                                }
                                SourceKind::Secret => "references non-existent secret key",
                            };
                            return Err(Error::not_found(format!("{problem}: {}", item.key)));
                        }
                    }
                }
            }
            Projection::DownwardApi(items) => {
                for item in items {
                    let text = downward_api_value(desired, item, inputs)?;
                    files.push(file(&item.path, text.into_bytes(), mode(item.mode)));
                }
            }
            Projection::Token(token) => {
                let found = tokens.get(&token_request(token)).cloned();
                let found = found.ok_or_else(|| {
                    Error::not_found("the service account token is not available yet")
                })?;
                files.push(file(
                    &token.path,
                    found,
                    token_access(desired, group, volume_mode),
                ));
            }
            Projection::Unknown => {
                return Err(Error::unsupported(
                    "unsupported projected volume source: use configMap, secret, downwardAPI or serviceAccountToken",
                ));
            }
        }
    }
    Ok(files)
}

fn default_mode(volume: &Volume) -> u32 {
    let modes = [
        volume.config_map.as_ref().and_then(|map| map.default_mode),
        volume
            .secret
            .as_ref()
            .and_then(|secret| secret.default_mode),
        volume
            .downward_api
            .as_ref()
            .and_then(|all| all.default_mode),
        volume.projected.as_ref().and_then(|all| all.default_mode),
    ];
    let modes = modes.into_iter().flatten().next();
    modes
        .and_then(|mode| u32::try_from(mode).ok())
        .unwrap_or(0o644)
}

/// A token belongs to the user that all containers run as, and to the pod's `fsGroup`. Only if there is neither
/// does it have the volume's mode.
fn token_access(desired: &DesiredPod, group: Option<u32>, volume_mode: u32) -> Access {
    let pod = desired.spec().security_context.as_ref();
    let pod = pod.and_then(|pod| pod.run_as_user);
    let users = desired.containers.iter().map(|container| {
        let security = container.spec.security_context.as_ref();
        security.and_then(|security| security.run_as_user).or(pod)
    });
    let users: BTreeSet<Option<i64>> = users.collect();
    let common_user = users
        .first()
        .copied()
        .flatten()
        .filter(|_| users.len() == 1);
    let common_user = common_user.and_then(|user| u32::try_from(user).ok());
    Access {
        uid: common_user.unwrap_or(0),
        gid: group.unwrap_or(0),
        mode: match (group, common_user) {
            (Some(_), _) => 0o640,
            (None, Some(_)) => 0o600,
            (None, None) => volume_mode,
        },
    }
}

fn downward_api_value(
    desired: &DesiredPod,
    item: &DownwardAPIVolumeFile,
    inputs: &PodInputs,
) -> Result<String> {
    if let Some(field) = &item.field_ref {
        return downward_api::field(desired, inputs, &field.field_path);
    }
    let selector = item.resource_field_ref.as_ref();
    let selector = selector.ok_or_else(|| {
        Error::invalid(format!(
            "downwardAPI file {} has no fieldRef or resourceFieldRef",
            item.path
        ))
    })?;
    let name = selector.container_name.as_deref().unwrap_or_default();
    let container = desired
        .containers
        .iter()
        .find(|container| container.name() == name);
    let container = container
        .ok_or_else(|| Error::invalid(format!("container {name:?} not found in the pod")))?;
    // The kubelet applies the pod's own limits only to variables.
    downward_api::resource(&container.spec, None, selector, inputs)
}
