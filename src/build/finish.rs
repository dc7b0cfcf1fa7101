//! The steps are done: config, history and manifest of the image, and its names.
//!
//! Lines of the history are as old as what made them, also when an earlier build did, so the same
//! build gives the same image again. With `SOURCE_DATE_EPOCH` all new lines are of that time.

use std::collections::HashMap;
use std::sync::Arc;

use orc_archive::pipe::blocking;
use orc_base::clock::SystemClock;
use orc_base::{Clock, Error, Result, Time};
use orc_image::image::Image;
use orc_image::store::Commit;
use orc_image::store::cache_records::CacheRecord;
use orc_image::store::index::StoredIndex;
use orc_registry::oci::config::ConfigFile;
use orc_registry::oci::manifest::Descriptor;
use orc_registry::oci::platform::{self, Platform};
use orc_spec::digest::Digest;

use crate::executor::Outcome;
use crate::files::Files;
use crate::layering::Made;
use crate::remote_cache::{LABEL, Travelling, label};
use crate::shared::Shared;
use crate::step_copy::Tree;
use orc_dockerfile::graph::Plan;

/// Writes the config and the manifest, and returns the descriptor of the manifest with its platform.
/// With `inline` the image carries the records of its own steps.
pub(crate) async fn write(
    shared: &Arc<Shared>,
    plan: &Plan,
    outcomes: &[Outcome],
    inline: bool,
) -> Result<Descriptor> {
    let files = result(plan, outcomes)?;
    let mut layers = Vec::new();
    for diff_id in &files.layers {
        layers.push(blob(shared, &files, diff_id).await?);
    }
    remember_blobs(shared, plan, outcomes, &files, &layers)?;
    let mut config = describe(shared, plan, outcomes, &files);
    if inline {
        let text = label(&records(plan, outcomes, false))?;
        config.config.labels.insert(LABEL.into(), text);
    }
    let work = shared.clone();
    blocking(move || {
        let (manifest, _) = work.store().content().write_image(&config, layers)?;
        Ok(Descriptor {
            platform: Some(config.platform()),
            ..manifest
        })
    })
    .await
}

/// The file system of the image.
pub(crate) fn result(plan: &Plan, outcomes: &[Outcome]) -> Result<Files> {
    let Some(result) = plan.result else {
        return Ok(Files::default());
    };
    match outcomes.get(result).map(Outcome::tree) {
        Some(Tree::Files(files)) => Ok(files),
        _ => Err(Error::invalid(
            "the build result is a context, not an image",
        )),
    }
}

/// The blob of a layer of `files`, packed now if nobody has.
pub(crate) async fn blob(
    shared: &Arc<Shared>,
    files: &Files,
    diff_id: &Digest,
) -> Result<Descriptor> {
    if !shared.blobs.has(diff_id) {
        let layers = shared.layers();
        // Only a layer that describes the root is packed with a description of it.
        let at = files.layers.iter().position(|id| id == diff_id);
        let root = match layers.facts(diff_id)?.has_root {
            true => Some(layers.root_look(&files.layers[..at.unwrap_or(0)])?),
            false => None,
        };
        shared
            .blobs
            .begin(&shared.ingest, diff_id, shared.packing, root);
    }
    let blob = shared.blobs.take(diff_id).await?;
    blob.ok_or_else(|| Error::internal("no blob was exported for the layer"))
}

/// Records of steps that ran say from now on where their blobs are.
fn remember_blobs(
    shared: &Shared,
    plan: &Plan,
    outcomes: &[Outcome],
    files: &Files,
    blobs: &[Descriptor],
) -> Result<()> {
    for (step, outcome) in plan.steps.iter().zip(outcomes) {
        let Outcome::Made(made) = outcome else {
            continue;
        };
        let Some(layer) = made.layer.as_ref().filter(|_| !made.cached) else {
            continue;
        };
        let Some(at) = files.layers.iter().position(|id| id == layer) else {
            continue;
        };
        for key in &made.keys {
            let mut record = CacheRecord::new(key.clone(), step.text.clone(), made.created);
            record.layer = Some(layer.clone());
            record.blob = Some((&blobs[at]).into());
            shared.store().cache_put(&shared.ingest, record)?;
        }
    }
    Ok(())
}

fn describe(shared: &Shared, plan: &Plan, outcomes: &[Outcome], files: &Files) -> ConfigFile {
    let mut config = plan.config.clone();
    config.diff_ids.clone_from(&files.layers);
    let clamp = shared.packing.clamp;
    for (step, outcome) in plan.steps.iter().zip(outcomes) {
        let (Some(line), Outcome::Made(made)) = (step.history, outcome) else {
            continue;
        };
        if let Some(line) = config.history.get_mut(line) {
            line.empty_layer = made.layer.is_none();
            line.created = Some(clamp.unwrap_or(made.created));
        }
    }
    // What only changed the config is as old as what stands before it.
    let mut last = clamp.or(config.created);
    for line in &mut config.history {
        line.created = line.created.or(last);
        last = line.created.max(last);
    }
    let now = || clamp.unwrap_or_else(|| SystemClock.now());
    let newest: Option<Time> = config.history.iter().filter_map(|line| line.created).max();
    config.created = Some(clamp.or(newest).or(config.created).unwrap_or_else(now));
    config
}

/// Adds the image to the store, unless it is there already, and tags it. Of several platforms, the tags
/// name the best match for this host and carry `index`. Blocks.
pub(crate) fn commit(
    shared: &Shared,
    manifests: &[Descriptor],
    index: Option<&StoredIndex>,
) -> Result<Image> {
    let (store, tags) = (shared.store(), &shared.request.tags);
    let platforms: Vec<_> = manifests.iter().map(|one| one.platform.clone()).collect();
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
        if store.manifest_of(tag).as_ref() != Some(&digest) {
            store.tag(id.as_str(), tag)?;
        }
        store.set_index(tag, index)?;
    }
    store.find(id.as_str())
}

/// In which file system each layer was made.
pub(crate) fn owners(outcomes: &[Outcome]) -> HashMap<Digest, Files> {
    let made = outcomes.iter().filter_map(|outcome| match outcome {
        Outcome::Made(made) => Some((made.layer.clone()?, made.files.clone())),
        Outcome::Source(_) => None,
    });
    made.collect()
}

/// What travels to other machines: of all steps, or of those that the image is made of.
pub(crate) fn records(plan: &Plan, outcomes: &[Outcome], all: bool) -> Vec<Travelling> {
    let mut records = Vec::new();
    for (step, outcome) in plan.steps.iter().zip(outcomes) {
        let Outcome::Made(made) = outcome else {
            continue;
        };
        if all || step.history.is_some() {
            records.extend(
                made.keys
                    .iter()
                    .map(|key| travelling(key, &step.text, made)),
            );
        }
    }
    records
}

fn travelling(key: &Digest, text: &str, made: &Made) -> Travelling {
    Travelling {
        key: key.clone(),
        layer: made.layer.clone(),
        text: text.to_owned(),
        created: made.created.to_string(),
    }
}
