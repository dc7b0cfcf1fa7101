//! Writes the config, history and manifest of the built image, and tags it.
//!
//! A history entry has the time at which its step was executed, even if an earlier build did that, so a
//! cached build reproduces the same image. With `SOURCE_DATE_EPOCH`, all new entries have that time.

use std::collections::HashMap;
use std::sync::Arc;

use orc_archive::pipe::blocking;
use orc_base::{Error, Result, Time};
use orc_image::image::Image;
use orc_image::store::Commit;
use orc_image::store::cache_records::CacheRecord;
use orc_image::store::index::StoredIndex;
use orc_notation::digest::Digest;
use orc_registry::oci::config::ConfigFile;
use orc_registry::oci::manifest::Descriptor;
use orc_registry::oci::platform::{self, Platform};

use crate::cache::remote::{CACHE_LABEL, ExportedRecord, encode_label};
use crate::cache::step_cache::StepResult;
use crate::executor::Outcome;
use crate::executor::shared::BuildState;
use crate::executor::step_copy::Tree;
use crate::rootfs::layer_chain::LayerChain;
use orc_dockerfile::graph::Plan;

/// Writes the config and the manifest, and returns the manifest's descriptor with its platform. With
/// `inline`, the image embeds the cache records of its own steps.
pub(crate) async fn write_manifest(
    shared: &Arc<BuildState>,
    plan: &Plan,
    outcomes: &[Outcome],
    inline: bool,
) -> Result<Descriptor> {
    let chain = result_layers(plan, outcomes)?;
    let mut layers = Vec::new();
    for diff_id in &chain.layers {
        layers.push(layer_blob(shared, &chain, diff_id).await?);
    }
    cache_blob_descriptors(shared, plan, outcomes, &chain, &layers)?;
    let mut config = image_config(shared, plan, outcomes, &chain);
    if inline {
        let text = encode_label(&cache_records(plan, outcomes, false))?;
        config.config.labels.insert(CACHE_LABEL.into(), text);
    }
    let task_shared = shared.clone();
    blocking(move || {
        let (manifest, _) = task_shared.store().content().write_image(&config, layers)?;
        Ok(Descriptor {
            platform: Some(config.platform()),
            ..manifest
        })
    })
    .await
}

pub(crate) fn result_layers(plan: &Plan, outcomes: &[Outcome]) -> Result<LayerChain> {
    let Some(result) = plan.result else {
        return Ok(LayerChain::default());
    };
    match outcomes.get(result).map(Outcome::tree) {
        Some(Tree::Layers(chain)) => Ok(chain),
        _ => Err(Error::invalid(
            "the build result is a context, not an image",
        )),
    }
}

/// Returns the blob of a layer of `chain`, packing it now if that has not been started.
pub(crate) async fn layer_blob(
    shared: &Arc<BuildState>,
    chain: &LayerChain,
    diff_id: &Digest,
) -> Result<Descriptor> {
    if !shared.blobs.contains(diff_id) {
        let layers = shared.layers();
        // The root's attributes are needed only for a layer that has an entry for `/`.
        let position = chain.layers.iter().position(|id| id == diff_id);
        let root = match layers.metadata(diff_id)?.has_root {
            true => Some(layers.root_attrs(&chain.layers[..position.unwrap_or(0)])?),
            false => None,
        };
        shared
            .blobs
            .start_packing(&shared.ingest, diff_id, shared.pack_settings, root);
    }
    let blob = shared.blobs.wait(diff_id).await?;
    blob.ok_or_else(|| Error::internal("no blob was exported for the layer"))
}

/// Adds the blob descriptors to the cache records of the steps that were executed.
fn cache_blob_descriptors(
    shared: &BuildState,
    plan: &Plan,
    outcomes: &[Outcome],
    chain: &LayerChain,
    blobs: &[Descriptor],
) -> Result<()> {
    for (step, outcome) in plan.steps.iter().zip(outcomes) {
        let Outcome::Built(output) = outcome else {
            continue;
        };
        let Some(layer) = output.layer.as_ref().filter(|_| !output.cached) else {
            continue;
        };
        let Some(position) = chain.layers.iter().position(|id| id == layer) else {
            continue;
        };
        for key in &output.keys {
            let mut record = CacheRecord::new(key.clone(), step.text.clone(), output.created);
            record.layer = Some(layer.clone());
            record.blob = Some((&blobs[position]).into());
            shared.store().cache_put(&shared.ingest, record)?;
        }
    }
    Ok(())
}

fn image_config(
    shared: &BuildState,
    plan: &Plan,
    outcomes: &[Outcome],
    chain: &LayerChain,
) -> ConfigFile {
    let mut config = plan.config.clone();
    config.diff_ids.clone_from(&chain.layers);
    let clamp = shared.pack_settings.clamp;
    for (step, outcome) in plan.steps.iter().zip(outcomes) {
        let (Some(line), Outcome::Built(output)) = (step.history, outcome) else {
            continue;
        };
        if let Some(line) = config.history.get_mut(line) {
            line.empty_layer = output.layer.is_none();
            line.created = Some(clamp.unwrap_or(output.created));
        }
    }
    // A config-only instruction takes the time of the preceding entry.
    let mut last = clamp;
    for line in &mut config.history {
        line.created = line.created.or(last);
        last = line.created.max(last);
    }
    let newest: Option<Time> = config.history.iter().filter_map(|line| line.created).max();
    // Without any time in the history, the image keeps that of its base, if it has one.
    config.created = clamp.or(newest).or(config.created);
    config
}

/// Adds the image to the store, unless it is already there, and tags it. With several platforms, the tags
/// point to the best match for this host and carry `index`. Blocking.
pub(crate) fn commit(
    shared: &BuildState,
    manifests: &[Descriptor],
    index: Option<&StoredIndex>,
) -> Result<Image> {
    let (store, tags) = (shared.store(), &shared.request.tags);
    let platforms: Vec<_> = manifests
        .iter()
        .map(|manifest| manifest.platform.clone())
        .collect();
    let best = platform::choose(&Platform::host(), &platforms).unwrap_or(0);
    let digest = manifests[best].digest.clone();
    let manifest = store.content().manifest(&digest)?;
    let id = &manifest.config.digest;
    if !store.has_manifest(&digest) {
        store.commit(
            &shared.ingest,
            &Commit::new(&digest, &manifest, tags.first()),
        )?;
    }
    for tag in tags {
        if store.manifest_for_tag(tag).as_ref() != Some(&digest) {
            store.tag(id.as_str(), tag)?;
        }
        store.set_index(tag, index)?;
    }
    store.find(id.as_str())
}

/// Maps each new layer to the chain that it tops.
pub(crate) fn chains_by_layer(outcomes: &[Outcome]) -> HashMap<Digest, LayerChain> {
    let pairs = outcomes.iter().filter_map(|outcome| match outcome {
        Outcome::Built(pairs) => Some((pairs.layer.clone()?, pairs.chain.clone())),
        Outcome::Source(_) => None,
    });
    pairs.collect()
}

/// The cache records to export: those of all stages, or only those of the final image.
pub(crate) fn cache_records(
    plan: &Plan,
    outcomes: &[Outcome],
    all_stages: bool,
) -> Vec<ExportedRecord> {
    let mut records = Vec::new();
    for (step, outcome) in plan.steps.iter().zip(outcomes) {
        let Outcome::Built(output) = outcome else {
            continue;
        };
        if all_stages || step.history.is_some() {
            records.extend(
                output
                    .keys
                    .iter()
                    .map(|key| exported_record(key, &step.text, output)),
            );
        }
    }
    records
}

fn exported_record(key: &Digest, text: &str, output: &StepResult) -> ExportedRecord {
    ExportedRecord {
        key: key.clone(),
        layer: output.layer.clone(),
        text: text.to_owned(),
        created: output.created.to_string(),
    }
}
