//! Rewrites a canonical project so that it runs beside its original, and shares only what the file declares to be outside it.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result};
use orc_notation::reference::Reference;
use serde_json::{Value, json};

use crate::copy::{release_addresses, remove_proxy_settings};
use crate::document::{items_mut, members_mut, remove};
use crate::model::protection::{BACKUP, STANDBY};
use crate::output::render;
use crate::worktree::WorktreeCopy;
use crate::worktree::addresses::Addresses;
use crate::yaml::node::Node;

/// `name` is the copy's, and `separator` that of generated names. Sets the copy's ports and notes.
pub(crate) fn rewrite(
    tree: &mut Node,
    copy: &mut WorktreeCopy,
    name: &str,
    separator: char,
) -> Result<()> {
    let mut compose = render::json(tree);
    let (original, notes) = (&copy.original, &mut copy.notes);
    if remove(&mut compose, &[BACKUP]) {
        notes.push("backups are disabled".to_owned());
    }
    own_resources(&mut compose, name, notes);
    own_images(&mut compose, original, name, separator);
    follow_containers(&mut compose, original, name, separator)?;
    let addresses = Addresses::assign(&mut compose, original, name, &copy.settings.ports);
    for (key, service) in members_mut(&mut compose, "/services") {
        let mut note = |text: &str| notes.push(format!("service {key}: {text}"));
        let ambiguous = addresses.redirect(key, service);
        if !ambiguous.is_empty() {
            note(&format!(
                "{} may mean the container itself, and so is unchanged; in a browser it leads to the original",
                ambiguous.join(", ")
            ));
        }
        if service["network_mode"] == "host" {
            remove(service, &["network_mode"]);
            service["networks"] = json!({ "default": null });
            note("it uses the project's network, not the host's; `orc compose forward` reaches it");
        }
        let first = format!("{separator}{key}{separator}1");
        // Other services may know it by its generated name too.
        let containers = match service["container_name"].as_str() {
            Some(written) => spellings(written, original, name),
            None => [format!("{original}{first}")].into(),
        };
        for container in containers {
            service["container_name"] = container.as_str().into();
            release_addresses(service);
            copy.containers.insert(container, first.clone());
        }
        if remove_proxy_settings(service) {
            note("its labels and variables for a reverse proxy are removed");
        }
    }
    for (_, config) in members_mut(&mut compose, "/configs") {
        addresses.redirect_config(config);
    }
    copy.ports = addresses.ports();
    tree.update(compose);
    Ok(())
}

/// A container's name as the copy's files give it, and as the original's do. They differ if it contains
/// `${COMPOSE_PROJECT_NAME}`.
fn spellings(container: &str, original: &str, project: &str) -> BTreeSet<String> {
    [container.to_owned(), container.replace(project, original)].into()
}

fn own_resources(compose: &mut Value, project: &str, notes: &mut Vec<String>) {
    for (key, network) in members_mut(compose, "/networks") {
        // On a shared network, the name of a service would resolve to both copies.
        let is_on_lan = matches!(network["driver"].as_str(), Some("macvlan" | "ipvlan"));
        if network["external"] == true || is_on_lan {
            remove(network, &["external", "driver", "driver_opts"]);
            notes.push(format!("network {key} is replaced by a private one"));
        }
        if network["ipam"]["config"].is_array() {
            notes.push(format!("network {key} has other addresses"));
        }
        remove(network, &["ipam"]);
        if let Some(options) = network.get_mut("driver_opts") {
            remove(options, &["com.docker.network.bridge.name"]);
        }
    }
    for section in ["/networks", "/volumes", "/secrets", "/configs"] {
        // Keys with one name remain one object.
        let mut names = BTreeMap::new();
        for (key, resource) in members_mut(compose, section) {
            remove(resource, &[STANDBY]);
            if let Some(old) = resource["name"].as_str()
                && resource["external"] != true
            {
                let new = names.entry(old.to_owned());
                resource["name"] = new.or_insert(format!("{project}_{key}")).as_str().into();
            }
        }
    }
}

/// An image as a Dockerfile's named context matches it.
fn short_name(image: &str) -> String {
    let familiar = Reference::parse(image).map_or(image.to_owned(), |image| image.familiar());
    familiar.trim_end_matches(":latest").to_owned()
}

/// Built images lose the tags that the original builds too, and whatever uses those follows.
fn own_images(compose: &mut Value, original: &str, project: &str, separator: char) {
    let (mut moved, mut own_tags) = (BTreeMap::new(), BTreeMap::new());
    for (key, service) in members_mut(compose, "/services") {
        if !service["build"].is_object() {
            continue;
        }
        let default = format!("{original}{separator}{key}");
        let tags = service["build"]["tags"].as_array().into_iter().flatten();
        let tags = tags.filter_map(Value::as_str);
        let old = tags.chain([service["image"].as_str().unwrap_or(&default)]);
        let (old, new) = (
            Vec::from_iter(old.map(short_name)),
            format!("{project}{separator}{key}").to_lowercase(),
        );
        for tag in &old {
            moved.entry(tag.clone()).or_insert_with(|| new.clone());
        }
        own_tags.insert(key.clone(), old);
        remove(&mut service["build"], &["tags", "cache_to"]);
        remove(service, &["image"]);
        if service["pull_policy"] != "build" {
            remove(service, &["pull_policy"]);
        }
        // The default name would not be a valid reference.
        if key.contains(char::is_uppercase) {
            service["image"] = new.into();
        }
    }
    let follow = |image: Option<&mut Value>, prefix: &str| {
        let image = image?;
        let new = moved.get(&short_name(image.as_str()?.strip_prefix(prefix)?))?;
        *image = format!("{prefix}{new}").into();
        Some(())
    };
    for (key, service) in members_mut(compose, "/services") {
        if follow(service.get_mut("image"), "").is_some() && service["pull_policy"] != "never" {
            remove(service, &["pull_policy"]);
        }
        for hook in items_mut(service, "/pre_start") {
            follow(hook.get_mut("image"), "");
        }
        for mount in items_mut(service, "/volumes").filter(|mount| mount["type"] == "image") {
            follow(mount.get_mut("source"), "");
        }
        for (_, context) in members_mut(service, "/build/additional_contexts") {
            follow(Some(context), "docker-image://");
        }
        // For `FROM` an image of another service.
        let Some(own) = own_tags.get(key) else {
            continue;
        };
        for (old, new) in moved.iter().filter(|(old, _)| !own.contains(old)) {
            let context = &mut service["build"]["additional_contexts"][old];
            if context.is_null() {
                *context = format!("docker-image://{new}").into();
            }
        }
    }
}

/// Turns `container:NAME` into the service of that container. The name would be the original's.
fn follow_containers(
    compose: &mut Value,
    original: &str,
    project: &str,
    separator: char,
) -> Result<()> {
    let mut services = BTreeMap::new();
    for (key, service) in members_mut(compose, "/services") {
        let generated = format!("{original}{separator}{key}{separator}1");
        let names = match service["container_name"].as_str() {
            Some(written) => spellings(written, original, project),
            None => [generated].into(),
        };
        services.extend(names.into_iter().map(|name| (name, key.clone())));
    }
    for (key, service) in members_mut(compose, "/services") {
        for kind in ["network_mode", "ipc", "pid"] {
            let mode = service[kind].as_str().unwrap_or_default();
            let Some(name) = mode.strip_prefix("container:") else {
                continue;
            };
            match services.get(name) {
                Some(other) => service[kind] = format!("service:{other}").into(),
                None if kind == "network_mode" => {
                    return Err(Error::unsupported(format!(
                        "service {key} cannot run as a copy: it would share the network of container {name} with the original"
                    )));
                }
                None => {}
            }
        }
        for source in items_mut(service, "/volumes_from") {
            let text = source.as_str().unwrap_or_default();
            if let Some(rest) = text.strip_prefix("container:") {
                let (name, mode) = rest.split_at(rest.find(':').unwrap_or(rest.len()));
                if let Some(other) = services.get(name) {
                    *source = format!("{other}{mode}").into();
                }
            }
        }
    }
    Ok(())
}
