//! What is in the volumes that the agent writes: config maps, secrets, tokens, and what a pod may know of itself.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{
    DownwardAPIVolumeFile, KeyToPath, ServiceAccountTokenProjection, Volume, VolumeProjection,
};
use orc_base::{Context as _, Error, Result};
use orc_host::container::{ContainerSpec, Content};
use orc_host::volume::{Access, VolumeFile};
use orc_swarm::extras::{Payloads, render, variables};

use crate::agent::lower::given::{Given, Sort};
use crate::agent::lower::volumes::{group, mounts_of};
use crate::agent::lower::{env, fields};
use crate::agent::projected::TokenRequest;
use crate::agent::unit::{DesiredPod, Unit};

/// The config map in every namespace by which programs know the API.
const ROOT: &str = "kube-root-ca.crt";

/// The tokens of a pod.
pub(crate) type Tokens = BTreeMap<TokenRequest, Vec<u8>>;

/// A part of a volume.
enum Part<'v> {
    Data {
        sort: Sort,
        name: &'v str,
        items: Option<&'v [KeyToPath]>,
        optional: bool,
    },
    Fields(&'v [DownwardAPIVolumeFile]),
    Token(&'v ServiceAccountTokenProjection),
    Unknown,
}

/// The parts of a volume that the agent writes.
fn parts(volume: &Volume) -> Vec<Part<'_>> {
    if let Some(map) = &volume.config_map {
        return vec![Part::Data {
            sort: Sort::ConfigMap,
            name: &map.name,
            items: map.items.as_deref(),
            optional: map.optional == Some(true),
        }];
    }
    if let Some(secret) = &volume.secret {
        return vec![Part::Data {
            sort: Sort::Secret,
            name: secret.secret_name.as_deref().unwrap_or_default(),
            items: secret.items.as_deref(),
            optional: secret.optional == Some(true),
        }];
    }
    if let Some(downward) = &volume.downward_api {
        return vec![Part::Fields(downward.items.as_deref().unwrap_or_default())];
    }
    let sources = volume.projected.iter().flat_map(|all| &all.sources);
    sources.flatten().map(projection).collect()
}

fn projection(source: &VolumeProjection) -> Part<'_> {
    if let Some(map) = &source.config_map {
        return Part::Data {
            sort: Sort::ConfigMap,
            name: &map.name,
            items: map.items.as_deref(),
            optional: map.optional == Some(true),
        };
    }
    if let Some(secret) = &source.secret {
        return Part::Data {
            sort: Sort::Secret,
            name: &secret.name,
            items: secret.items.as_deref(),
            optional: secret.optional == Some(true),
        };
    }
    if let Some(downward) = &source.downward_api {
        return Part::Fields(downward.items.as_deref().unwrap_or_default());
    }
    match &source.service_account_token {
        Some(token) => Part::Token(token),
        None => Part::Unknown,
    }
}

/// The config maps and secrets that a volume is made of.
pub(crate) fn sources(volume: &Volume) -> BTreeSet<(Sort, String)> {
    let parts = parts(volume).into_iter();
    let named = parts.filter_map(|part| match part {
        Part::Data { sort, name, .. } => Some((sort, name.to_owned())),
        Part::Fields(_) | Part::Token(_) | Part::Unknown => None,
    });
    named.collect()
}

/// Whether what is in a volume may be another thing soon. The certificates of the cluster are read anew with the
/// token beside them.
pub(crate) fn changes(volume: &Volume) -> bool {
    parts(volume).iter().any(|part| match part {
        Part::Data { name, .. } => *name != ROOT,
        Part::Fields(items) => items.iter().any(|item| {
            let field = item.field_ref.as_ref();
            field.is_some_and(|field| {
                ["metadata.labels", "metadata.annotations"]
                    .iter()
                    .any(|map| field.field_path.starts_with(map))
            })
        }),
        Part::Token(_) | Part::Unknown => false,
    })
}

/// The tokens that a volume is made of.
pub(crate) fn tokens(volume: &Volume) -> BTreeSet<TokenRequest> {
    let parts = parts(volume).into_iter();
    let wishes = parts.filter_map(|part| match part {
        Part::Token(token) => Some(wish_of(token)),
        Part::Data { .. } | Part::Fields(_) | Part::Unknown => None,
    });
    wishes.collect()
}

fn wish_of(token: &ServiceAccountTokenProjection) -> TokenRequest {
    let audience = token.audience.clone().unwrap_or_default();
    (audience, token.expiration_seconds.unwrap_or(3600))
}

/// The files of a volume. Each belongs to whom the pod's extras say, where it is mounted alone.
pub(crate) fn files(
    wish: &DesiredPod,
    volume: &Volume,
    given: &Given,
    tokens: &Tokens,
) -> Result<Vec<VolumeFile>> {
    // Of two sources with the same path, the later one counts.
    let written = written(wish, volume, given, tokens)?;
    let mut paths = BTreeSet::new();
    let mut files: Vec<VolumeFile> = written
        .into_iter()
        .rev()
        .filter(|file| paths.insert(file.path.clone()))
        .collect();
    files.reverse();
    let extras = wish.extras()?;
    let mounts = wish
        .units
        .iter()
        .flat_map(|unit| mounts_of(unit).map(move |mount| (unit, mount)));
    for (unit, mount) in mounts.filter(|(_, mount)| mount.name == volume.name) {
        let own = extras.about(unit.name());
        let owner = own.and_then(|own| own.owners.get(&mount.mount_path));
        let file = files
            .iter_mut()
            .find(|file| Some(&file.path) == mount.sub_path.as_ref());
        let Some(file) = file else { continue };
        if let Some((uid, gid)) = owner {
            (file.access.uid, file.access.gid) = (*uid, *gid);
        }
        if own.is_some_and(|own| own.templates.contains(&mount.mount_path)) {
            let facts = extras.facts(&variables::of_task(&wish.pod, &given.node));
            let text = String::from_utf8_lossy(&file.content.0);
            let rendered = render(&text, &facts, Some(payloads(wish, unit, given, tokens)?));
            let rendered = rendered.context(|| format!("render {}", mount.mount_path))?;
            file.content = Content(rendered.into_bytes());
        }
    }
    Ok(files)
}

/// The variables, secrets and configs of a container, for the templates among its files.
fn payloads(wish: &DesiredPod, unit: &Unit, given: &Given, tokens: &Tokens) -> Result<Payloads> {
    let mut payloads = Payloads::default();
    let plain = env::variables(wish, unit, given)?;
    payloads.env.extend(
        plain
            .iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned())),
    );
    let mut rest = ContainerSpec::default();
    let facts = variables::of_task(&wish.pod, &given.node);
    wish.extras()?.add(unit.name(), &mut rest, &facts)?;
    for (name, value) in rest.env.iter().filter_map(|text| text.split_once('=')) {
        payloads.env.insert(name.to_owned(), value.to_owned());
    }
    for volume in wish.spec().volumes.iter().flatten() {
        let all = match (&volume.secret, &volume.config_map) {
            (Some(_), _) => &mut payloads.secrets,
            (_, Some(_)) => &mut payloads.configs,
            _ => continue,
        };
        for mount in mounts_of(unit).filter(|mount| mount.name == volume.name) {
            if let Some(file) = written(wish, volume, given, tokens)?.first() {
                let text = String::from_utf8_lossy(&file.content.0);
                all.insert(mount.mount_path.clone(), text.into_owned());
            }
        }
    }
    Ok(payloads)
}

fn written(
    wish: &DesiredPod,
    volume: &Volume,
    given: &Given,
    tokens: &Tokens,
) -> Result<Vec<VolumeFile>> {
    let group = group(wish);
    let access = |mode: u32| Access {
        uid: 0,
        gid: group.unwrap_or(0),
        // The pod's group reads what is made for it.
        mode: if group.is_some() { mode | 0o440 } else { mode },
    };
    let usual = default_mode(volume);
    let mode =
        |own: Option<i32>| access(own.and_then(|own| u32::try_from(own).ok()).unwrap_or(usual));
    let file = |path: &str, content: Vec<u8>, access| VolumeFile {
        path: path.to_owned(),
        content: Content(content),
        access,
    };
    let mut files = Vec::new();
    for part in parts(volume) {
        match part {
            Part::Data {
                sort,
                name,
                items,
                optional,
            } => {
                let Some(data) = given.data(sort, name, optional)? else {
                    continue;
                };
                let Some(items) = items else {
                    let all = data.0.iter();
                    files.extend(all.map(|(key, value)| file(key, value.clone(), mode(None))));
                    continue;
                };
                for item in items {
                    match data.0.get(&item.key) {
                        Some(value) => files.push(file(&item.path, value.clone(), mode(item.mode))),
                        None if optional => {}
                        None => {
                            return Err(Error::not_found(format!(
                                "{} {name:?} has no key {:?}",
                                sort.name(),
                                item.key
                            )));
                        }
                    }
                }
            }
            Part::Fields(items) => {
                for item in items {
                    let text = downward(wish, item, given)?;
                    files.push(file(&item.path, text.into_bytes(), mode(item.mode)));
                }
            }
            Part::Token(token) => {
                let found = tokens.get(&wish_of(token)).cloned();
                let found = found.ok_or_else(|| {
                    Error::not_found("the service account token is not available yet")
                })?;
                files.push(file(&token.path, found, secret(wish, group)));
            }
            Part::Unknown => {
                return Err(Error::unsupported(
                    "unsupported projected volume source: use configMap, secret, downwardAPI or serviceAccountToken",
                ));
            }
        }
    }
    Ok(files)
}

fn default_mode(volume: &Volume) -> u32 {
    let own = [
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
    let own = own.into_iter().flatten().next();
    own.and_then(|mode| u32::try_from(mode).ok())
        .unwrap_or(0o644)
}

/// Who may read a token: the pod's group, the one user that all its containers run as, or everybody in it.
fn secret(wish: &DesiredPod, group: Option<u32>) -> Access {
    let pod = wish.spec().security_context.as_ref();
    let pod = pod.and_then(|pod| pod.run_as_user);
    let users = wish.units.iter().map(|unit| {
        let own = unit.container.security_context.as_ref();
        own.and_then(|own| own.run_as_user).or(pod)
    });
    let users: BTreeSet<Option<i64>> = users.collect();
    let one = users
        .first()
        .copied()
        .flatten()
        .filter(|_| users.len() == 1);
    let one = one.and_then(|user| u32::try_from(user).ok());
    match (group, one) {
        (Some(gid), _) => Access {
            uid: 0,
            gid,
            mode: 0o640,
        },
        (None, Some(uid)) => Access {
            uid,
            gid: 0,
            mode: 0o600,
        },
        (None, None) => Access {
            uid: 0,
            gid: 0,
            mode: 0o644,
        },
    }
}

fn downward(wish: &DesiredPod, item: &DownwardAPIVolumeFile, given: &Given) -> Result<String> {
    if let Some(field) = &item.field_ref {
        return fields::field(wish, given, &field.field_path);
    }
    let selector = item.resource_field_ref.as_ref();
    let selector = selector.ok_or_else(|| {
        Error::invalid(format!(
            "downwardAPI file {} has no fieldRef or resourceFieldRef",
            item.path
        ))
    })?;
    let name = selector.container_name.as_deref().unwrap_or_default();
    let unit = wish.units.iter().find(|unit| unit.name() == name);
    let unit =
        unit.ok_or_else(|| Error::invalid(format!("container {name:?} not found in the pod")))?;
    fields::resource(&unit.container, selector, given)
}
