//! The output of `config`: the project in Compose's canonical form, and lists of its parts.

use std::collections::BTreeSet;

use orc_base::Result;

use crate::load::validate::unique_container_names;
use crate::model::Project;
use crate::output::encode::{self, Dialect, Encoded};
use crate::output::render::{self, Format};
use crate::output::structs::PROJECT;
use crate::state::config_hash;
use crate::yaml::node::{Map, Node};

/// The part of a project selected for `config`.
#[derive(Debug)]
pub struct Selection<'a> {
    project: &'a Project,
    services: BTreeSet<String>,
    tree: Node,
}

impl<'a> Selection<'a> {
    /// The named services, or all enabled ones, with their dependencies. Networks, volumes, secrets,
    /// configs and models that they do not use are left out, unless `all_resources` is set.
    pub fn new(project: &'a Project, names: &[String], all_resources: bool) -> Result<Self> {
        let services = project.with_dependencies(&project.select(names)?);
        let mut tree = render::selected(project, &services, all_resources);
        if !names.is_empty() {
            let all = tree
                .map_mut()
                .and_then(|top| top.get_mut("services")?.map_mut());
            for (_, entry) in all.into_iter().flat_map(Map::iter_mut) {
                let service = entry.node.map_mut();
                if let Some(others) = service.and_then(|map| map.get_mut("depends_on")?.map_mut()) {
                    others.retain(|other, _| services.contains(other));
                }
            }
        }
        Ok(Self {
            project,
            services,
            tree,
        })
    }

    /// Fails if two of the services have the same `container_name`.
    pub fn check(&self) -> Result<()> {
        unique_container_names(&self.tree, &self.services)
    }

    /// The names of the services, each after its dependencies.
    pub fn dependency_order(&self) -> Result<Vec<String>> {
        crate::plan::graph::dependency_order(self.project, &self.services)
    }

    /// The keys of a top-level section, such as `volumes`.
    pub fn keys(&self, section: &str) -> impl Iterator<Item = &String> {
        let map = self.tree.get(section).and_then(Node::map);
        map.into_iter().flat_map(Map::keys)
    }

    /// The image of each service, followed by the other images that it needs.
    pub fn images(&self) -> Vec<String> {
        let mut images = Vec::new();
        for service in self
            .services
            .iter()
            .filter_map(|name| self.project.service(name))
        {
            images.push(service.image_name(&self.project.name));
            images.extend(
                service
                    .additional_images()
                    .map(|(image, _)| image.to_owned()),
            );
        }
        images
    }

    /// The whole document. Every `$` is escaped, so that it can be loaded again.
    pub fn document(&self, format: Format) -> Result<String> {
        let mut values = render::json(&self.tree);
        for name in &self.services {
            let found = self
                .project
                .service(name)
                .zip(self.tree.at(&["services", name]));
            if let Some((service, node)) = found {
                values["services"][name] = encode::service_json(node, &service.label_files);
            }
        }
        let text = match format {
            Format::Yaml => {
                render::yaml(&Encoded::Map(Dialect::Yaml.members(&values, PROJECT)), 2)?
            }
            Format::Json => {
                // Compose builds the top level of its JSON as a map, without the models.
                let mut members = Dialect::V5.members(&values, PROJECT);
                members.retain(|(key, _)| key != "models");
                members.extend(encode::extensions(&values));
                members.sort_by(|a, b| a.0.cmp(&b.0));
                encode::escape_html(&serde_json::to_string_pretty(&Encoded::Map(members))?) + "\n"
            }
        };
        Ok(text.replace('$', "$$"))
    }
}

/// The hash that `config --hash` prints. As in Compose, it differs from the containers' label for a
/// service with `use_api_socket`, `volumes_from` or a `service:` namespace.
pub fn hash(project: &Project, name: &str) -> Result<String> {
    let found = project
        .service(name)
        .zip(project.tree.at(&["services", name]));
    let (service, node) = found.ok_or_else(|| project.no_such_service(name))?;
    let config = config_hash::hashed_values(service, node, project.default_platform());
    Ok(config_hash::service_hash(&config, Dialect::V5))
}
