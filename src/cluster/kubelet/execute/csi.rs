//! Publishes and expands a pod's CSI volumes. It gathers their settings from the API, and the engine makes the calls.

use std::time::Duration;

use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, CSIVolumeSource, PersistentVolume, PersistentVolumeClaim,
    SecretReference,
};
use k8s_openapi::api::storage::v1::{CSIDriver, CSIDriverSpec, VolumeAttachment};
use orc_base::{Error, Result};
use orc_host::volume::VolumeSpec;
use orc_host::volume::csi::{
    Capability, CsiNode, DRIVER, GroupChange, Mode, Properties, Publication, PublishRequest,
    unique_name,
};
use orc_kube::kinds::{CSI_DRIVER, NODE, PERSISTENT_VOLUME_CLAIM, VOLUME_ATTACHMENT};
use orc_kube::{Patch, Reason, Subresource, Target, WriteOptions};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::volume::{claims, csi, mounted};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::config::AgentDeps;
use crate::desired::DesiredPod;
use crate::execute::token;
use crate::translate::inputs::SourceKind;
use crate::translate::volumes::{self, Backing};
use crate::{naming, sources};

/// How long one attempt waits for the attachment. The pod's deletion waits for the attempt.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const TOKEN_SECONDS: i64 = 3600;

/// One pod's use of one volume.
pub(super) struct CsiVolume<'a> {
    deps: &'a AgentDeps,
    desired: &'a DesiredPod,
    /// The engine volume.
    name: String,
    publication: Publication,
    source: CSIPersistentVolumeSource,
    capability: Capability,
    is_single_node: bool,
}

impl<'a> CsiVolume<'a> {
    pub(super) fn inline(
        deps: &'a AgentDeps,
        desired: &'a DesiredPod,
        volume: &str,
        source: CSIVolumeSource,
    ) -> Self {
        let CSIVolumeSource {
            driver,
            fs_type,
            node_publish_secret_ref,
            read_only,
            volume_attributes,
        } = source;
        let (pod, namespace) = (desired.pod.uid(), Some(desired.pod.namespace().to_owned()));
        let source = CSIPersistentVolumeSource {
            driver,
            fs_type,
            read_only,
            volume_attributes,
            node_publish_secret_ref: node_publish_secret_ref.map(|secret| SecretReference {
                name: Some(secret.name),
                namespace,
            }),
            volume_handle: csi::hashed_name(&[pod, volume]),
            ..CSIPersistentVolumeSource::default()
        };
        Self::new(deps, desired, volume, source, Mode::Inline)
    }

    /// `None` if the volume has no CSI driver.
    pub(super) fn persistent(
        deps: &'a AgentDeps,
        desired: &'a DesiredPod,
        claim: &str,
        volume: &PersistentVolume,
    ) -> Option<Self> {
        let (spec, mut source, pod) = (
            volume.spec.as_ref()?,
            csi::source(volume)?.clone(),
            &desired.pod,
        );
        // A pod may name a claim twice, and then has one publication.
        let mut uses = claims::volumes(pod)
            .filter(|used| claims::claim_name(pod, used).as_deref() == Some(claim));
        if uses.all(volumes::is_read_only) {
            source.read_only = Some(true);
        }
        let mode = if spec.volume_mode.as_deref() == Some("Block") {
            Mode::Block
        } else {
            Mode::Filesystem
        };
        let mut this = Self::new(deps, desired, volume.name(), source, mode);
        this.name = mounted::publication_name(pod.uid(), volume.uid());
        this.is_single_node = csi::is_single_node(volume);
        this.capability.access_mode = spec
            .access_modes
            .iter()
            .flatten()
            .next()
            .cloned()
            .unwrap_or_default();
        this.capability.mount_flags = spec.mount_options.clone().unwrap_or_default();
        Some(this)
    }

    fn new(
        deps: &'a AgentDeps,
        desired: &'a DesiredPod,
        volume: &str,
        source: CSIPersistentVolumeSource,
        mode: Mode,
    ) -> Self {
        let pod = desired.pod.uid().to_owned();
        Self {
            deps,
            desired,
            name: naming::volume_name(&pod, volume),
            publication: Publication {
                driver: source.driver.clone(),
                handle: source.volume_handle.clone(),
                pod,
                volume: volume.to_owned(),
                mode,
            },
            capability: Capability {
                fs_type: source.fs_type.clone().unwrap_or_default(),
                ..Capability::default()
            },
            is_single_node: true,
            source,
        }
    }

    fn node(&self) -> Result<&dyn CsiNode> {
        self.deps
            .host
            .csi()
            .ok_or_else(|| Error::unsupported("this node cannot run CSI drivers"))
    }

    /// The defaults if the driver has no CSIDriver object.
    pub(super) async fn driver(&self) -> Result<CSIDriverSpec> {
        match self
            .deps
            .objects
            .get(&Target::new(&CSI_DRIVER, "", &self.source.driver), "")
            .await
        {
            Err(status) if status.reason() == Reason::NotFound => Ok(CSIDriverSpec::default()),
            found => Ok(found?.to::<CSIDriver>()?.spec),
        }
    }

    pub(super) async fn publish(&self, driver: &CSIDriverSpec) -> Result<Backing> {
        let (node, is_inline) = (self.node()?, self.publication.mode == Mode::Inline);
        let lifecycle = if is_inline { "Ephemeral" } else { "Persistent" };
        // Any user can write an inline volume's attributes, so a driver has to opt in.
        let modes = driver
            .volume_lifecycle_modes
            .as_ref()
            .filter(|modes| !modes.is_empty());
        if !modes.map_or(!is_inline, |modes| {
            modes.iter().any(|mode| mode == lifecycle)
        }) {
            return Err(Error::unsupported(format!(
                "no CSIDriver {} has {lifecycle} in its volumeLifecycleModes",
                self.source.driver
            )));
        }
        let spec = VolumeSpec {
            name: self.name.clone(),
            driver: DRIVER.to_owned(),
            options: self.publication.to_options()?,
            labels: naming::pod_labels(&self.desired.pod),
        };
        self.deps.host.create_volume(&spec).await?;
        let needs_attach = !is_inline && driver.attach_required != Some(false);
        let mut request = PublishRequest {
            publish_context: if needs_attach {
                self.wait_for_attachment().await?
            } else {
                Properties::new()
            },
            capability: self.capability.clone(),
            read_only: self.source.read_only == Some(true),
            fs_group: volumes::fs_group(self.desired),
            group_change: self.group_change(driver),
            volume_context: self.source.volume_attributes.clone().unwrap_or_default(),
            pod_context: Properties::new(),
            stage_secrets: self
                .secrets(self.source.node_stage_secret_ref.as_ref())
                .await?,
            publish_secrets: self
                .secrets(self.source.node_publish_secret_ref.as_ref())
                .await?,
        };
        self.add_pod_info(driver, &mut request).await?;
        let read_only = request.read_only;
        let path = node.publish(&self.name, request).await?;
        Ok(match self.publication.mode {
            Mode::Block => Backing::Device { path, read_only },
            Mode::Filesystem | Mode::Inline => Backing::Csi {
                name: spec.name,
                read_only,
            },
        })
    }

    async fn wait_for_attachment(&self) -> Result<Properties> {
        let deadline = Instant::now() + ATTACH_TIMEOUT;
        loop {
            match self.attachment().await {
                Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                other => return other,
            }
        }
    }

    async fn attachment(&self) -> Result<Properties> {
        let (objects, node) = (&self.deps.objects, &self.deps.node);
        let waiting = |reason: &str| {
            Err(Error::unavailable(format!(
                "persistentvolume {} is not attached: {reason}",
                self.publication.volume
            )))
        };
        // Once the Node lists the volume, an attachment that exists is not removed.
        let entry = json!(unique_name(&self.source.driver, &self.source.volume_handle));
        if !objects
            .get(&Target::new(&NODE, "", node), "")
            .await?
            .list(&["status", "volumesInUse"])
            .contains(&entry)
        {
            return waiting("the node has not reported it as in use yet");
        }
        let attachment: VolumeAttachment = match objects
            .get(
                &Target::new(
                    &VOLUME_ATTACHMENT,
                    "",
                    &csi::attachment_name(&self.source, node),
                ),
                "",
            )
            .await
        {
            Err(status) if status.reason() == Reason::NotFound => {
                return waiting(
                    "it may still be attached to another node, see `kubectl get volumeattachments`",
                );
            }
            found => found?.to()?,
        };
        if attachment.is_terminating() {
            return waiting("it is being detached");
        }
        let status = attachment.status.unwrap_or_default();
        if status.attached {
            return Ok(status.attachment_metadata.unwrap_or_default());
        }
        waiting(
            status
                .attach_error
                .and_then(|error| error.message)
                .as_deref()
                .unwrap_or("waiting for the driver's attacher"),
        )
    }

    fn group_change(&self, driver: &CSIDriverSpec) -> GroupChange {
        let applies = match driver.fs_group_policy.as_deref() {
            Some("None") => false,
            Some("File") => true,
            _ => self.is_single_node && !self.capability.fs_type.is_empty(),
        };
        let security = self.desired.spec().security_context.as_ref();
        match security.and_then(|security| security.fs_group_change_policy.as_deref()) {
            _ if !applies => GroupChange::Never,
            Some("OnRootMismatch") => GroupChange::OnRootMismatch,
            _ => GroupChange::Always,
        }
    }

    async fn secrets(&self, reference: Option<&SecretReference>) -> Result<Properties> {
        let Some(SecretReference { name, namespace }) = reference.cloned() else {
            return Ok(Properties::new());
        };
        let (namespace, name) = (namespace.unwrap_or_default(), name.unwrap_or_default());
        let data =
            sources::read_one(&*self.deps.objects, &namespace, SourceKind::Secret, &name).await?;
        let data =
            data.ok_or_else(|| Error::not_found(format!("secret {namespace}/{name} not found")))?;
        let text = |(key, value)| match String::from_utf8(value) {
            Ok(value) => Ok((key, value)),
            Err(_) => Err(Error::invalid(format!(
                "secret {namespace}/{name}: {key} is not UTF-8, which CSI requires"
            ))),
        };
        data.entries.into_iter().map(text).collect()
    }

    async fn add_pod_info(
        &self,
        driver: &CSIDriverSpec,
        request: &mut PublishRequest,
    ) -> Result<()> {
        let (pod, key) = (&self.desired.pod, |name: &str| {
            format!("csi.storage.k8s.io/{name}")
        });
        if driver.pod_info_on_mount == Some(true) {
            let is_inline = (self.publication.mode == Mode::Inline).to_string();
            let info = [
                ("pod.name", pod.name()),
                ("pod.namespace", pod.namespace()),
                ("pod.uid", pod.uid()),
                ("serviceAccount.name", token::account(self.desired)),
                ("ephemeral", &is_inline),
            ];
            request
                .pod_context
                .extend(info.map(|(name, value)| (key(name), value.to_owned())));
        }
        let mut tokens = serde_json::Map::new();
        for wanted in driver.token_requests.iter().flatten() {
            let seconds = wanted.expiration_seconds.unwrap_or(TOKEN_SECONDS);
            let response =
                token::request(&*self.deps.peers, self.desired, &wanted.audience, seconds).await?;
            tokens.insert(wanted.audience.clone(), response.get(&["status"]).clone());
        }
        if !tokens.is_empty() {
            let field = if driver.service_account_token_in_secrets == Some(true) {
                &mut request.publish_secrets
            } else {
                &mut request.pod_context
            };
            field.insert(key("serviceAccount.tokens"), json!(tokens).to_string());
        }
        Ok(())
    }

    /// Completes an expansion that the driver's resizer has left to the node. `known` and the result are the size
    /// that this publication has.
    pub(super) async fn expand(
        &self,
        claim: &PersistentVolumeClaim,
        volume: &PersistentVolume,
        known: Option<i64>,
    ) -> Result<i64> {
        const PENDING: &str = "FileSystemResizePending";
        let status = claim.status.clone().unwrap_or_default();
        let size = volume
            .spec
            .as_ref()
            .and_then(|spec| spec.capacity.as_ref()?.get("storage"));
        let reported = csi::bytes(status.capacity.unwrap_or_default().get("storage"));
        let mut conditions = status.conditions.unwrap_or_default();
        let is_pending = csi::bytes(size) > reported
            && conditions
                .iter()
                .any(|condition| condition.type_ == PENDING);
        // Every node expands a shared volume, but only the first one sees it pending.
        let is_behind = !self.is_single_node
            && known.is_some_and(|known| known < reported)
            && !claim
                .annotations()
                .contains_key("volume.kubernetes.io/node-expansion-not-required");
        if !is_pending && !is_behind {
            return Ok(reported);
        }
        let secrets = self
            .secrets(self.source.node_expand_secret_ref.as_ref())
            .await?;
        self.node()?
            .expand(
                &self.name,
                self.capability.clone(),
                csi::bytes(size),
                secrets,
            )
            .await?;
        if is_pending {
            conditions.retain(|condition| {
                ![PENDING, "Resizing", "ControllerResizeError"].contains(&condition.type_.as_str())
            });
            let patch = Patch::Merge(json!({
                "metadata": { "resourceVersion": claim.meta().resource_version },
                "status": { "allocatedResourceStatuses": null, "capacity": { "storage": size }, "conditions": conditions },
            }));
            let target = Target::new(&PERSISTENT_VOLUME_CLAIM, claim.namespace(), claim.name())
                .with_subresource(Subresource::Status);
            self.deps
                .objects
                .patch(&target, &patch, &WriteOptions::by("kubelet"))
                .await?;
        }
        Ok(csi::bytes(size))
    }
}
