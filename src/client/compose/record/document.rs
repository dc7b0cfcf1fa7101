//! Edits the canonical Compose file of a revision: moves it to another directory, and takes single services from
//! other revisions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use orc_base::{Error, Result};
use serde_json::{Map, Value};

use crate::load::files;
use crate::output::render;
use crate::record::Revision;
use crate::yaml::documents;

/// The top-level sections that services refer to.
const SECTIONS: [&str; 5] = ["networks", "volumes", "secrets", "configs", "models"];
/// Keys that have no effect on a running service.
const INERT_KEYS: [&str; 4] = ["build", "develop", "profiles", "pull_policy"];

/// Every `$` in its strings is doubled.
#[derive(Clone)]
pub(super) struct Document {
    sections: Map<String, Value>,
    directory: PathBuf,
    relative_binds: BTreeSet<PathBuf>,
}

impl Document {
    pub(super) fn of(revision: &Revision) -> Result<Self> {
        let parsed = documents::read(&format!("revision {}", revision.number), &revision.text)?;
        let mut document = Self::new(
            parsed.first().map(documents::Document::json).into(),
            &revision.working_dir,
        )?;
        document.relative_binds = revision
            .relative_among(bind_sources(&mut document.sections).map(|text| unescape(text)));
        Ok(document)
    }

    pub(super) fn new(file: Value, directory: &Path) -> Result<Self> {
        let sections =
            serde_json::from_value::<Option<Map<String, Value>>>(file)?.unwrap_or_default();
        let mut known = SECTIONS
            .iter()
            .chain(&["services"])
            .filter_map(|name| sections.get(*name));
        if !known.all(|section| section.is_object() || section.is_null()) {
            return Err(Error::invalid(
                "a section of the recorded Compose file is not a mapping",
            ));
        }
        Ok(Self {
            sections,
            directory: directory.to_owned(),
            relative_binds: BTreeSet::new(),
        })
    }

    pub(super) fn store(self, revision: &mut Revision) -> Result<()> {
        revision.text = render::document(&self.sections.into())?;
        revision.working_dir = self.directory;
        revision.relative_binds = Some(self.relative_binds);
        Ok(())
    }

    pub(super) fn into_json(self) -> Value {
        self.sections.into()
    }

    pub(super) fn get(&self, section: &str, key: &str) -> &Value {
        self.sections
            .get(section)
            .map_or(&Value::Null, |all| &all[key])
    }

    fn set(&mut self, section: &str, key: &str, value: Value) {
        self.sections.entry(section).or_insert(Value::Null)[key] = value;
    }

    fn services(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.sections
            .get("services")
            .and_then(Value::as_object)
            .into_iter()
            .flatten()
    }

    /// Moves the relative bind sources, and the secrets and configs inside the project directory.
    pub(super) fn in_directory(mut self, directory: &Path) -> Self {
        let old = std::mem::replace(&mut self.directory, directory.to_owned());
        if old == directory {
            return self;
        }
        let moved = |path: &Path| files::join(directory, &files::relative(&old, path));
        let rewrite =
            |text: &mut String| *text = moved(&unescape(text)).to_string_lossy().replace('$', "$$");
        bind_sources(&mut self.sections)
            .filter(|text| self.relative_binds.contains(&unescape(text)))
            .for_each(rewrite);
        for section in ["secrets", "configs"] {
            let paths = entries_mut(&mut self.sections, section)
                .filter_map(|source| text_mut(source, "file"));
            paths
                .filter(|text| unescape(text).starts_with(&old))
                .for_each(rewrite);
        }
        self.relative_binds = self.relative_binds.iter().map(|path| moved(path)).collect();
        self
    }

    pub(super) fn retain_services(&mut self, keep: impl Fn(&str) -> bool) {
        if let Some(Value::Object(services)) = self.sections.get_mut("services") {
            services.retain(|name, _| keep(name));
        }
    }

    /// Adds a service of `from` with its resources. One that means something else here gets another key.
    pub(super) fn import(&mut self, from: &Self, name: &str) {
        let mut service = from.get("services", name).clone();
        for section in SECTIONS {
            for key in references(&service, section) {
                let mut theirs = from.get(section, &key).clone();
                if theirs.is_null() {
                    continue;
                }
                let is_used = |key: &String| {
                    self.services()
                        .any(|(_, other)| references(other, section).contains(key))
                };
                let fits = |key: &String| {
                    !is_used(key) || is_same_resource(section, self.get(section, key), &theirs)
                };
                let mut keys = std::iter::once(key.clone())
                    .chain((2..usize::MAX).map(|number| format!("{key}-{number}")));
                let new_key = keys.find(fits).unwrap_or_default();
                let is_defined = is_used(&new_key);
                if new_key != key {
                    rename_reference(&mut service, section, &key, &new_key);
                    if section == "configs"
                        && theirs["external"] != true
                        && let Value::Object(members) = &mut theirs
                    {
                        members.remove("name");
                    }
                }
                if !is_defined {
                    self.set(section, &new_key, theirs);
                }
            }
        }
        // A route names secrets too.
        let secrets = from.sections.get("secrets").and_then(Value::as_object);
        for (key, secret) in secrets
            .filter(|_| !service["x-orc-route"].is_null())
            .into_iter()
            .flatten()
        {
            if self.get("secrets", key).is_null() {
                self.set("secrets", key, secret.clone());
            }
        }
        self.relative_binds
            .extend(from.relative_binds.iter().cloned());
        self.set("services", name, service);
    }

    /// Completes a generated service with the keys that a container does not reveal.
    pub(super) fn complete(&mut self, from: &Self, name: &str) {
        let mut service = self.get("services", name).clone();
        for key in [
            "x-orc-route",
            "depends_on",
            "secrets",
            "configs",
            "post_start",
            "pre_stop",
        ] {
            if let Some(value) = from.get("services", name).get(key) {
                service[key] = value.clone();
            }
        }
        self.set("services", name, service);
        for section in ["secrets", "configs"] {
            self.sections.extend(
                from.sections
                    .get(section)
                    .map(|all| (section.to_owned(), all.clone())),
            );
        }
    }

    /// Only for the services that both have, and that differ.
    pub(super) fn changed_keys(&self, earlier: &Self) -> BTreeMap<String, Vec<String>> {
        let changes = self.services().filter_map(|(name, service)| {
            let before = earlier.sections.get("services")?.get(name)?;
            let mut keys = Vec::new();
            for key in differing(service, before) {
                if INERT_KEYS.contains(&key.as_str())
                    || key.starts_with("x-") && !key.starts_with("x-orc-")
                {
                    continue;
                }
                let inner = differing(&service[key], &before[key]);
                if inner.is_empty() {
                    keys.push(key.clone());
                }
                keys.extend(inner.into_iter().map(|inner| format!("{key}.{inner}")));
            }
            for section in SECTIONS {
                for key in &references(service, section) & &references(before, section) {
                    if self.get(section, &key) != earlier.get(section, &key) {
                        keys.push(format!("{section}.{key}"));
                    }
                }
            }
            (!keys.is_empty()).then(|| (name.clone(), keys))
        });
        changes.collect()
    }
}

fn differing<'v>(a: &'v Value, b: &'v Value) -> BTreeSet<&'v String> {
    let keys = [a, b]
        .into_iter()
        .filter_map(Value::as_object)
        .flat_map(Map::keys);
    keys.filter(|key| a.get(key) != b.get(key)).collect()
}

/// A network or volume exists once under its name, and each service has its own values of secrets.
fn is_same_resource(section: &str, a: &Value, b: &Value) -> bool {
    match section {
        "networks" | "volumes" => a["name"] == b["name"],
        "configs" => a == b,
        _ => true,
    }
}

fn references(service: &Value, section: &str) -> BTreeSet<String> {
    match &service[section] {
        Value::Object(members) => members.keys().cloned().collect(),
        Value::Array(items) => {
            let items = items
                .iter()
                .filter(|item| section != "volumes" || item["type"] == "volume");
            items
                .filter_map(|item| item["source"].as_str().map(str::to_owned))
                .collect()
        }
        _ => BTreeSet::new(),
    }
}

fn rename_reference(service: &mut Value, section: &str, old: &str, new: &str) {
    match service.get_mut(section) {
        Some(Value::Object(members)) => {
            let value = members.remove(old);
            members.insert(new.to_owned(), value.into());
        }
        Some(Value::Array(items)) => {
            for item in items.iter_mut().filter(|item| item["source"] == old) {
                item["source"] = new.into();
                if item["target"].is_null() {
                    item["target"] = format!("/{old}").into();
                }
            }
        }
        _ => {}
    }
}

fn unescape(text: &str) -> PathBuf {
    text.replace("$$", "$").into()
}

fn entries_mut<'v>(
    sections: &'v mut Map<String, Value>,
    section: &str,
) -> impl Iterator<Item = &'v mut Value> + use<'v> {
    sections
        .get_mut(section)
        .and_then(Value::as_object_mut)
        .into_iter()
        .flat_map(Map::values_mut)
}

fn text_mut<'v>(parent: &'v mut Value, key: &str) -> Option<&'v mut String> {
    match parent.get_mut(key)? {
        Value::String(text) => Some(text),
        _ => None,
    }
}

fn bind_sources(sections: &mut Map<String, Value>) -> impl Iterator<Item = &mut String> {
    let mounts = entries_mut(sections, "services")
        .filter_map(|service| service.get_mut("volumes")?.as_array_mut());
    mounts
        .flatten()
        .filter(|mount| mount["type"] == "bind")
        .filter_map(|mount| text_mut(mount, "source"))
}
