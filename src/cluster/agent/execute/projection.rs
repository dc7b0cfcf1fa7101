//! Makes the volumes of a pod, and keeps what is in them as the cluster has it.
//!
//! Only what has changed is written: programs watch these files.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use futures_util::future::{try_join, try_join_all};
use k8s_openapi::api::core::v1::Volume;
use orc_base::{Context, Error, Kind, Result, Time};
use orc_host::volume::{VolumeContent, VolumeFile, VolumeSpec};
use orc_kube::Object;
use orc_kube::pki::workload;
use serde_json::json;

use crate::agent::claims;
use crate::agent::execute::given::given;
use crate::agent::execute::identity;
use crate::agent::execute::run::Job;
use crate::agent::lower::content;
use crate::agent::lower::volumes::{self, Backing};
use crate::agent::projected::{Projected, TokenRequest};
use crate::agent::unit::DesiredPod;
use crate::object::Facts;

/// Makes what is missing and writes what has changed.
pub(crate) async fn furnish(job: &Job, wish: &DesiredPod) -> Result<Projected> {
    let before = job.known.memory.furnished.as_deref();
    let mut done = before.cloned().unwrap_or_default();
    let now = job.shared.now();
    let mut all = Vec::new();
    // Identities come first, so that a missing ConfigMap cannot let them expire.
    for volume in volumes::used(wish) {
        let name = &volume.name;
        let (Some(settings), Ok(Backing::Files(options))) =
            (workload::settings(volume), volumes::backing(wish, volume))
        else {
            all.push(volume);
            continue;
        };
        if done.identities.get(name).is_none_or(|due| *due <= now) {
            let settings = settings.context(|| format!("volume {name:?}"))?;
            let files = identity::files(&*job.shared.parts.peers, wish, name, &settings).await?;
            write(job, &volumes::spec(wish, name, options), files, &mut done).await?;
            done.identities
                .insert(name.clone(), now.plus(settings.renewal()));
            done.volumes.insert(name.clone());
        }
    }
    let sources = all.iter().flat_map(|volume| content::sources(volume));
    let given = given(job, wish, sources.collect());
    let (tokens, given) = try_join(renew(job, wish, &all, &done, now), given).await?;
    done.tokens.extend(tokens);
    let tokens = done.tokens.iter();
    let tokens = tokens
        .map(|(wish, (token, _))| (wish.clone(), token.clone()))
        .collect();
    for volume in &all {
        let name = &volume.name;
        if let Some(claim) = &volume.persistent_volume_claim {
            if !done.claims.contains_key(name) {
                let backing = claims::prepare(&job.shared.parts, wish, &claim.claim_name).await;
                done.claims.insert(
                    name.clone(),
                    backing.context(|| format!("volume {name:?}"))?,
                );
            }
            done.volumes.insert(name.clone());
            continue;
        }
        let made = match volumes::backing(wish, volume)? {
            Backing::Empty(options) if options.is_empty() => empty(job, wish, name).await,
            Backing::Files(options) => {
                let spec = volumes::spec(wish, name, options);
                match content::files(wish, volume, &given, &tokens) {
                    Ok(files) => write(job, &spec, files, &mut done).await,
                    Err(error) => Err(error),
                }
            }
            Backing::Image(image) => fetch(job, volume, &image).await,
            Backing::Place { path, .. } if !done.volumes.contains(name) => {
                let kind = volume.host_path.as_ref().map(|place| &place.type_);
                match serde_json::from_value(json!(kind)) {
                    Ok(kind) => job.shared.parts.host.prepare_path(&path, kind).await,
                    // The other types need no check.
                    Err(_) => Ok(()),
                }
            }
            // The machine makes these with the first container.
            Backing::Empty(_)
            | Backing::Place { .. }
            | Backing::Remote(_)
            | Backing::Persistent(_) => Ok(()),
        };
        made.context(|| format!("volume {name:?}"))?;
        done.volumes.insert(name.clone());
    }
    let refresh = now.plus(job.shared.parts.settings.refresh);
    let changes = all.iter().any(|volume| content::changes(volume));
    let renewals = done.tokens.values().map(|(_, renew)| *renew);
    let renewals = renewals.chain(done.identities.values().copied());
    done.next = renewals.chain(changes.then_some(refresh)).min();
    Ok(done)
}

/// An empty directory that everybody in the pod may write to; only a new one is given away.
async fn empty(job: &Job, wish: &DesiredPod, volume: &str) -> Result<()> {
    let host = &job.shared.parts.host;
    let spec = volumes::spec(wish, volume, BTreeMap::new());
    match host.inspect_volume(&spec.name).await {
        Err(error) if error.kind() == Kind::NotFound => {}
        other => return other.map(drop),
    }
    host.create_volume(&spec).await?;
    let content = VolumeContent {
        access: Some(volumes::access(wish)),
        ..VolumeContent::default()
    };
    host.write_volume(&spec.name, &content).await
}

async fn write(
    job: &Job,
    spec: &VolumeSpec,
    files: Vec<VolumeFile>,
    done: &mut Projected,
) -> Result<()> {
    let digest = digest(&files);
    if done.digests.get(&spec.name) == Some(&digest) {
        return Ok(());
    }
    let host = &job.shared.parts.host;
    host.create_volume(spec).await?;
    let content = VolumeContent {
        files: Some(files),
        ..VolumeContent::default()
    };
    host.write_volume(&spec.name, &content).await?;
    done.digests.insert(spec.name.clone(), digest);
    Ok(())
}

fn digest(files: &[VolumeFile]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for file in files {
        let access = (file.access.uid, file.access.gid, file.access.mode);
        (&file.path, &file.content.0, access).hash(&mut hasher);
    }
    hasher.finish()
}

/// An image whose files are mounted has to be here.
async fn fetch(job: &Job, volume: &Volume, image: &str) -> Result<()> {
    let policy = volume.image.as_ref();
    let policy = policy.and_then(|image| image.pull_policy.as_deref());
    let policy = policy.unwrap_or("IfNotPresent");
    let images = &job.shared.images;
    if images.is_here(image, policy).await?.is_none() {
        images.bring(image, policy, Vec::new()).await?;
    }
    Ok(())
}

/// Asks for the tokens that are missing or have lived for most of their time.
async fn renew(
    job: &Job,
    wish: &DesiredPod,
    volumes: &[&Volume],
    done: &Projected,
    now: Time,
) -> Result<Vec<(TokenRequest, (Vec<u8>, Time))>> {
    let wanted: BTreeSet<TokenRequest> = volumes
        .iter()
        .flat_map(|volume| content::tokens(volume))
        .collect();
    let due = wanted.into_iter().filter(|wish| {
        let known = done.tokens.get(wish);
        known.is_none_or(|(_, renew)| *renew <= now)
    });
    let asked = due.map(|token| async {
        let found = token_for(job, wish, &token, now).await?;
        Ok::<_, Error>((token, found))
    });
    try_join_all(asked).await
}

async fn token_for(
    job: &Job,
    wish: &DesiredPod,
    (audience, seconds): &TokenRequest,
    now: Time,
) -> Result<(Vec<u8>, Time)> {
    let pod = &wish.pod;
    let account = wish.spec().service_account_name.as_deref();
    let account = account.unwrap_or("default");
    let audiences: Vec<&String> = Some(audience)
        .filter(|one| !one.is_empty())
        .into_iter()
        .collect();
    let request = Object::from_value(json!({
        "apiVersion": "authentication.k8s.io/v1",
        "kind": "TokenRequest",
        "spec": {
            "audiences": audiences,
            "expirationSeconds": seconds,
            "boundObjectRef": { "apiVersion": "v1", "kind": "Pod", "name": pod.name(), "uid": pod.uid() },
        },
    }))?;
    let peers = &job.shared.parts.peers;
    let answer = peers.token(pod.namespace(), account, request).await;
    let answer = answer.context(|| format!("request a token for service account {account:?}"))?;
    let token = answer.text(&["status", "token"]).as_bytes().to_vec();
    let life = answer.time(&["status", "expirationTimestamp"]);
    let life = life.map_or(Duration::from_secs(600), |end| end.since(now));
    Ok((token, now.plus(life / 5 * 4)))
}
