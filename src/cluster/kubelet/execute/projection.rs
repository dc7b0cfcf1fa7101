//! Sets up a pod's volumes, and keeps their projected content in sync with the API.
//!
//! Only changed content is written, because applications watch these files.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use futures_util::future::{join_all, try_join};
use k8s_openapi::api::core::v1::Volume;
use orc_base::{Context, Error, Kind, Result, Time};
use orc_host::volume::{VolumeContent, VolumeFile, VolumeSpec};
use orc_kube::pki::workload;

use crate::desired::DesiredPod;
use crate::execute::context::OperationContext;
use crate::execute::image::pull_credentials;
use crate::execute::inputs::gather_inputs;
use crate::execute::outcome::{CREATING, Failure};
use crate::execute::{identity, storage, token};
use crate::projected::{Projected, TokenRequest};
use crate::translate::content::{self, Tokens};
use crate::translate::inputs::{PodInputs, References};
use crate::translate::volumes::{self, Backing};

/// A token is renewed after this time at the latest.
const MAX_TOKEN_AGE: Duration = Duration::from_secs(24 * 3600);

/// Creates the pod's volumes and writes their projected content.
pub(crate) async fn volumes(ctx: &OperationContext) -> Option<Result<Projected, Failure>> {
    let desired = ctx.desired_pod()?;
    let projected = sync_volumes(ctx, desired).await;
    if let Err(failure) = &projected {
        report(ctx, desired, &failure.error);
    }
    Some(projected)
}

/// The waiting reason of a pod whose `volume` cannot be set up.
fn failure_reason(volume: &Volume) -> &'static str {
    match &volume.image {
        Some(image) if image.pull_policy.as_deref() == Some("Never") => "ErrImageNeverPull",
        Some(_) => "ErrImagePull",
        None => CREATING,
    }
}

fn report(ctx: &OperationContext, desired: &DesiredPod, error: &Error) {
    ctx.shared
        .record_event(&desired.pod, true, "FailedMount", error.to_string());
}

/// A pod gets the kubelet's words, which alerts match.
fn failure_context(desired: &DesiredPod, volume: &str) -> String {
    if desired.is_task() {
        format!("volume {volume:?}")
    } else {
        format!("MountVolume.SetUp failed for volume {volume:?} ")
    }
}

/// Creates missing volumes and writes changed content. One that fails does not hold up the others, and is an
/// error only if it has never been set up.
async fn sync_volumes(ctx: &OperationContext, desired: &DesiredPod) -> Result<Projected, Failure> {
    let previous = ctx.state.transient.projected.as_deref();
    let mut projected = previous.cloned().unwrap_or_default();
    let now = ctx.shared.now();
    let mut remaining = Vec::new();
    // Identities come first, so that a missing ConfigMap cannot let them expire.
    for volume in volumes::mounted_volumes(desired) {
        let name = &volume.name;
        let (Some(settings), Ok(Backing::Files(options))) = (
            workload::volume_settings(volume),
            volumes::backing(desired, volume),
        ) else {
            remaining.push(volume);
            continue;
        };
        if projected.identities.get(name).is_none_or(|due| *due <= now) {
            let settings = settings.context(|| failure_context(desired, name))?;
            let files = identity::files(&*ctx.shared.deps.peers, desired, name, &settings).await?;
            write_if_changed(
                ctx,
                &volumes::spec(desired, name, options),
                files,
                &mut projected,
            )
            .await?;
            projected
                .identities
                .insert(name.clone(), now.plus(settings.renew_after()));
            projected.volumes.insert(name.clone());
        }
    }
    let sources = remaining.iter().flat_map(|volume| content::sources(volume));
    let inputs = gather_inputs(
        ctx,
        desired,
        References {
            sources: sources.collect(),
            container: None,
        },
    );
    let (tokens, inputs) = try_join(
        renew_tokens(ctx, desired, &remaining, &projected, now),
        inputs,
    )
    .await?;
    projected.tokens.extend(tokens);
    let tokens = projected.tokens.iter();
    let tokens = tokens
        .map(|(desired, (token, _))| (desired.clone(), token.clone()))
        .collect();
    // These come last, so that a driver that is down cannot let the tokens expire.
    remaining.sort_by_key(|volume| volumes::is_external(volume));
    let mut first_error = None;
    for volume in &remaining {
        let name = &volume.name;
        let result = if volumes::is_external(volume) {
            // Attaching takes time, and the pod cannot start anyway.
            if first_error.is_some() {
                break;
            }
            storage::sync(&ctx.shared, desired, volume, &mut projected).await
        } else {
            sync_own(ctx, desired, volume, (&inputs, &tokens), &mut projected).await
        };
        match result.context(|| failure_context(desired, name)) {
            Ok(()) => drop(projected.volumes.insert(name.clone())),
            Err(error) if first_error.is_none() && !projected.volumes.contains(name) => {
                let reason = failure_reason(volume);
                first_error = Some(Failure { reason, error });
            }
            Err(error) => report(ctx, desired, &error),
        }
    }
    if let Some(error) = first_error {
        return Err(error);
    }
    let refresh = now.plus(ctx.shared.deps.settings.refresh_interval);
    let may_change = !projected.csi_sizes.is_empty()
        || remaining
            .iter()
            .any(|volume| content::needs_refresh(volume));
    let renewals = projected.tokens.values().map(|(_, renew_at)| *renew_at);
    let renewals = renewals.chain(projected.identities.values().copied());
    projected.next_refresh = renewals.chain(may_change.then_some(refresh)).min();
    Ok(projected)
}

/// Sets up or refreshes a volume that is no claim and has no CSI driver.
async fn sync_own(
    ctx: &OperationContext,
    desired: &DesiredPod,
    volume: &Volume,
    (inputs, tokens): (&PodInputs, &Tokens),
    projected: &mut Projected,
) -> Result<()> {
    let name = &volume.name;
    let resolved = match (volumes::backing(desired, volume)?, &volume.empty_dir) {
        (Backing::Files(options), _) => {
            let files = content::files(desired, volume, inputs, tokens)?;
            return write_if_changed(
                ctx,
                &volumes::spec(desired, name, options),
                files,
                projected,
            )
            .await;
        }
        _ if projected.volumes.contains(name) => return Ok(()),
        (Backing::Empty(options), _) if options.is_empty() => {
            return create_empty_dir(ctx, desired, name).await;
        }
        (Backing::Image(image), _) => return ensure_image(ctx, desired, volume, &image).await,
        (Backing::HostPath { path, create }, _) => {
            let path = storage::prepare_host_path(&ctx.shared, desired, volume, path).await?;
            Backing::HostPath { path, create }
        }
        // The engine creates the others along with the first container.
        (_, Some(empty)) => {
            volumes::empty_dir(desired, empty, Some(inputs.allocatable.memory_bytes))?
        }
        (_, None) => return Ok(()),
    };
    projected.claims.insert(name.clone(), resolved);
    Ok(())
}

/// Creates a disk-backed `emptyDir` that every user in the pod can write to. Ownership and mode are set only
/// on a new volume.
async fn create_empty_dir(
    ctx: &OperationContext,
    desired: &DesiredPod,
    volume: &str,
) -> Result<()> {
    let host = &ctx.shared.deps.host;
    let spec = volumes::spec(desired, volume, BTreeMap::new());
    match host.inspect_volume(&spec.name).await {
        Err(error) if error.kind() == Kind::NotFound => {}
        other => return other.map(drop),
    }
    host.create_volume(&spec).await?;
    let content = VolumeContent {
        access: Some(volumes::access(desired)),
        ..VolumeContent::default()
    };
    host.write_volume(&spec.name, &content).await
}

async fn write_if_changed(
    ctx: &OperationContext,
    spec: &VolumeSpec,
    files: Vec<VolumeFile>,
    projected: &mut Projected,
) -> Result<()> {
    let digest = digest(&files);
    if projected.digests.get(&spec.name) == Some(&digest) {
        return Ok(());
    }
    let host = &ctx.shared.deps.host;
    host.create_volume(spec).await?;
    let content = VolumeContent {
        files: Some(files),
        ..VolumeContent::default()
    };
    host.write_volume(&spec.name, &content).await?;
    projected.digests.insert(spec.name.clone(), digest);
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

/// Ensures that the image of an image volume is present.
async fn ensure_image(
    ctx: &OperationContext,
    desired: &DesiredPod,
    volume: &Volume,
    image: &str,
) -> Result<()> {
    let policy = volume.image.as_ref();
    let policy = policy.and_then(|image| image.pull_policy.as_deref());
    let policy = policy.unwrap_or("IfNotPresent");
    let images = &ctx.shared.images;
    if images.find_local(image, policy).await?.is_none() {
        let credentials = pull_credentials(ctx, desired, image).await?;
        images.pull(image, policy, credentials).await?;
    }
    Ok(())
}

/// Requests the service account tokens that are missing or past 80% of their lifetime. One that cannot be renewed
/// stays until the next refresh.
async fn renew_tokens(
    ctx: &OperationContext,
    desired: &DesiredPod,
    volumes: &[&Volume],
    projected: &Projected,
    now: Time,
) -> Result<Vec<(TokenRequest, (Vec<u8>, Time))>> {
    let wanted: BTreeSet<TokenRequest> = volumes
        .iter()
        .flat_map(|volume| content::tokens(volume))
        .collect();
    let due = wanted.into_iter().filter(|desired| {
        let cached = projected.tokens.get(desired);
        cached.is_none_or(|(_, renew_at)| *renew_at <= now)
    });
    let requests = due.map(|token| async move {
        let found = match (
            request_token(ctx, desired, &token, now).await,
            projected.tokens.get(&token),
        ) {
            (Err(error), Some((old, _))) => {
                report(ctx, desired, &error);
                (
                    old.clone(),
                    now.plus(ctx.shared.deps.settings.refresh_interval),
                )
            }
            (found, _) => found.context(|| {
                let user = volumes
                    .iter()
                    .find(|volume| content::tokens(volume).contains(&token));
                failure_context(desired, user.map_or("", |volume| &volume.name))
            })?,
        };
        Ok((token, found))
    });
    join_all(requests).await.into_iter().collect()
}

async fn request_token(
    ctx: &OperationContext,
    desired: &DesiredPod,
    (audience, seconds): &TokenRequest,
    now: Time,
) -> Result<(Vec<u8>, Time)> {
    let response = token::request(&*ctx.shared.deps.peers, desired, audience, *seconds).await?;
    let token = response.text(&["status", "token"]).as_bytes().to_vec();
    let lifetime = response.time(&["status", "expirationTimestamp"]);
    let lifetime = lifetime.map_or(Duration::from_secs(600), |expiry| expiry.since(now));
    Ok((token, now.plus(MAX_TOKEN_AGE.min(lifetime / 5 * 4))))
}
