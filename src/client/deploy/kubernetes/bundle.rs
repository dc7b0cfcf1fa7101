//! Builds the Kubernetes objects of an exported project, in dependency order.
//!
//! Object names, selectors and whether a Service is headless must stay the same between releases, because
//! Kubernetes cannot change them in place.

use std::collections::BTreeMap;

use orc_base::{Error, Result};
use orc_compose::lower::hooks::pre_start_container;
use orc_compose::model::Project;
use orc_compose::model::service::Service;
use orc_compose::stack::contents::Contents;
use orc_compose::stack::lower::LowerInputs;
use orc_compose::state::labels;
use orc_host::container::Mount;
use orc_host::ingress::settings::ROUTE;
use orc_host::swarm::claims::StorageRequest;
use orc_host::swarm::{ServiceMode, ServiceSpec, SourceKind};
use orc_kube::Object;
use orc_swarm::lower::export::{self, compose_name};
use orc_swarm::lower::warnings::Warnings;
use orc_swarm::names::dns_label;
use orc_swarm::source::set_data;
use serde_json::{Value, json};

use crate::kubernetes::network::{self, Ports};
use crate::kubernetes::portable::make_portable;

/// The storage that each PersistentVolumeClaim requests without `x-orc-storage`.
const CLAIM_SIZE: &str = "1Gi";

/// A converted project.
#[derive(Debug)]
pub struct Bundle {
    /// The objects, each with a file name without extension, such as `web-deployment`.
    pub objects: Vec<(String, Value)>,
    /// The differences from the Compose file's behaviour, each prefixed with its key.
    pub warnings: Vec<String>,
}

/// Converts the enabled services and everything that they use.
pub fn lower(project: &Project, contents: &Contents) -> Result<Bundle> {
    let mut builder = Builder {
        project,
        sources: BTreeMap::new(),
        warnings: Warnings::default(),
        objects: Vec::new(),
    };
    let portable = make_portable(project, &mut builder.warnings)?;
    let images = &BTreeMap::new();
    let inputs = LowerInputs {
        contents,
        images,
        semantics: orc_compose::stack::model::Semantics::Swarm,
    };
    let stack = orc_compose::stack::lower::lower(&portable, inputs)?;
    stack
        .warnings
        .iter()
        .for_each(|text| builder.warnings.add(text));
    let metadata =
        json!({ "name": dns_label(&project.name), "labels": { labels::PROJECT: project.name } });
    let namespace = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata });
    builder.objects.push(("0-namespace".into(), namespace));
    builder.sources(contents)?;
    builder.add_claims(&portable, &stack.services)?;
    for key in network::isolated_networks(project) {
        let name = format!("{}-network", dns_label(key));
        builder.add_policy(&name, network::network_policy(key))?;
    }
    for spec in &stack.services {
        builder.add_service(spec)?;
    }
    Ok(Bundle {
        objects: builder.objects,
        warnings: builder.warnings.into_messages(),
    })
}

struct Builder<'a> {
    project: &'a Project,
    /// The object name and data key of each secret and config.
    sources: BTreeMap<(SourceKind, String), (String, String)>,
    warnings: Warnings,
    objects: Vec<(String, Value)>,
}

impl Builder<'_> {
    fn add(&mut self, mut object: Object, name: &str, owner: Option<(&str, &str)>) -> Result<()> {
        let kind = object.kind().to_owned();
        let stem = match kind.as_str() {
            "ConfigMap" => format!("{name}-config"),
            "NetworkPolicy" => format!("{name}-policy"),
            "PersistentVolumeClaim" => format!("{name}-claim"),
            kind => format!("{name}-{}", kind.to_lowercase()),
        };
        if self.has_object(&stem) {
            return Err(Error::conflict(format!(
                "two objects would both become {kind} {name} in Kubernetes: rename one"
            )));
        }
        object.set(&["metadata", "name"], name);
        object.set(&["metadata", "namespace"], dns_label(&self.project.name));
        for (key, value) in owner
            .into_iter()
            .chain([(labels::PROJECT, &*self.project.name)])
        {
            object.set(&["metadata", "labels", key], value);
        }
        self.objects.push((stem, object.into_value()));
        Ok(())
    }

    fn has_object(&self, stem: &str) -> bool {
        self.objects.iter().any(|(other, _)| other == stem)
    }

    fn add_policy(&mut self, name: &str, spec: Value) -> Result<()> {
        let policy = object("networking.k8s.io/v1", "NetworkPolicy", spec);
        self.add(policy, name, None)
    }

    fn sources(&mut self, contents: &Contents) -> Result<()> {
        let project = self.project;
        for (kind, definitions, contents) in [
            (SourceKind::Config, &project.configs, &contents.configs),
            (SourceKind::Secret, &project.secrets, &contents.secrets),
        ] {
            let (section, object_kind) = match kind {
                SourceKind::Config => ("configs", "ConfigMap"),
                SourceKind::Secret => ("secrets", "Secret"),
            };
            for (key, source) in definitions {
                let external = source.name.as_ref().filter(|_| source.external);
                let name = dns_label(external.unwrap_or(key));
                if let Some(content) = contents.get(key) {
                    let mut object = Object::new("v1", object_kind, "", &name);
                    set_data(&mut object, key, &content.0);
                    self.add(object, &name, None)?;
                } else {
                    self.warnings.add(format!(
                        "{section}.{key}: {object_kind} {name} must already exist, with the data key {key}"
                    ));
                }
                self.sources
                    .insert((kind, key.clone()), (name, key.clone()));
            }
        }
        Ok(())
    }

    fn add_claims(&mut self, portable: &Project, services: &[ServiceSpec]) -> Result<()> {
        for (key, volume) in &portable.volumes {
            let (mut pods, mut populated) = (0_u64, false);
            for spec in services {
                let mounts = spec.containers().flat_map(|task| &task.container.mounts);
                let mounts = mounts.filter_map(|mount| match mount {
                    Mount::Volume { name, no_copy, .. } if *name == volume.name => Some(!no_copy),
                    _ => None,
                });
                let Some(copies) = mounts.max() else { continue };
                populated |= copies;
                pods = pods.saturating_add(match spec.mode {
                    ServiceMode::Replicated(count) => count,
                    ServiceMode::ReplicatedJob { concurrent, .. } => concurrent,
                    ServiceMode::Global => 2,
                    ServiceMode::GlobalJob => 1,
                });
            }
            let mut warn = |text: &str| self.warnings.add(format!("volumes.{key}: {text}"));
            if pods == 0 {
                continue;
            }
            if volume.external {
                warn(&format!(
                    "PersistentVolumeClaim {} must already exist",
                    volume.name
                ));
                continue;
            }
            if volume.storage.is_none() {
                warn(&format!(
                    "requests {CLAIM_SIZE} of storage: the Compose file specifies no size"
                ));
            }
            if populated {
                warn("starts empty: Kubernetes does not populate volumes from the image");
            }
            if !volume.driver_opts.is_empty() {
                warn("driver_opts is ignored: the storage class determines them");
            }
            let mode = if pods == 1 {
                "ReadWriteOnce"
            } else {
                "ReadWriteMany"
            };
            let mut spec = json!({ "accessModes": [mode], "resources": { "requests": { "storage": CLAIM_SIZE } } });
            if let Some(request) = volume
                .storage
                .as_ref()
                .map(StorageRequest::parse)
                .transpose()?
            {
                spec["accessModes"][0] = request.access_mode.into();
                spec["resources"]["requests"]["storage"] = request.quantity().into();
                spec["storageClassName"] = request.class.into();
            }
            let claim = object("v1", "PersistentVolumeClaim", spec);
            self.add(claim, &volume.name, Some((labels::VOLUME, key)))?;
        }
        Ok(())
    }

    fn add_service(&mut self, spec: &ServiceSpec) -> Result<()> {
        let project = self.project;
        let service = &project.services[compose_name(spec, &spec.name)];
        let (name, owner) = (
            dns_label(&service.name),
            Some((labels::SERVICE, &*service.name)),
        );
        let selector = &json!({ labels::PROJECT: project.name, labels::SERVICE: service.name });
        let ports = Ports::new(service, spec, &mut self.warnings)?;
        let workload = self.workload(service, spec, selector, &ports)?;
        self.add(workload, &name, owner)?;
        let internal = object("v1", "Service", ports.internal_service(spec, selector));
        self.add(internal.clone(), &name, owner)?;
        let networks = spec.task.container.networks.iter();
        let mut aliases: Vec<&String> = networks.flat_map(|item| &item.aliases).collect();
        aliases.sort();
        aliases.dedup();
        for alias in aliases.into_iter().filter(|alias| **alias != name) {
            let is_service = project.services.keys().any(|key| dns_label(key) == *alias);
            if dns_label(alias) != *alias
                || is_service
                || self.has_object(&format!("{alias}-service"))
            {
                let text = format!(
                    "alias {alias} is ignored: it is not a valid Service name or is already in use"
                );
                self.warnings
                    .add_for_service(&service.name, "networks", &text);
            } else {
                self.add(internal.clone(), alias, owner)?;
            }
        }
        let published = format!("{name}-published");
        if let Some(spec) = ports.load_balancer(selector) {
            self.add(object("v1", "Service", spec), &published, owner)?;
        }
        let is_isolated = !network::isolated_networks(project).is_empty();
        if let Some(spec) = ports.ingress_policy(selector).filter(|_| is_isolated) {
            self.add_policy(&published, spec)?;
        }
        if let Some(spec) = network::egress_policy(project, service, selector) {
            self.add_policy(&format!("{name}-internal"), spec)?;
        }
        Ok(())
    }

    fn workload(
        &mut self,
        service: &Service,
        spec: &ServiceSpec,
        selector: &Value,
        ports: &Ports,
    ) -> Result<Object> {
        let project = self.project;
        let init = |hook| pre_start_container(project, hook, spec.task.container.clone());
        let options = export::Options {
            selector,
            sources: &self.sources,
            init: service.pre_start.iter().map(init).collect(),
        };
        let mut workload = export::workload(spec, options, &mut self.warnings)?.into_value();
        for (key, value) in service.deploy.iter().flat_map(|deploy| &deploy.labels) {
            if orc_kube::names::qualified(key).is_empty() {
                workload["metadata"]["annotations"][key] = json!(value);
            } else {
                let text = format!("`{key}` is ignored: not a valid Kubernetes annotation key");
                self.warnings
                    .add_for_service(&service.name, "deploy.labels", &text);
            }
        }
        let template = &mut workload["spec"]["template"];
        if !network::isolated_networks(project).is_empty() {
            for key in service.networks.keys() {
                template["metadata"]["labels"][network::member_label(key)] = "true".into();
            }
        }
        let containers = &mut template["spec"]["containers"];
        let ports = ports.container_ports();
        if !ports.is_empty() {
            containers[0]["ports"] = ports.into();
        }
        let sidecars = spec.task.sidecars.iter();
        let sidecars = sidecars.map(|item| &project.services[compose_name(spec, &item.name)]);
        for (index, service) in std::iter::once(service).chain(sidecars).enumerate() {
            let mut labels = service.deploy.iter().flat_map(|deploy| &deploy.labels);
            if service.route.is_some() || labels.any(|(key, _)| key == ROUTE) {
                let text = "ignored, including its access control: write an Ingress for a host, and a NetworkPolicy for `allow`";
                self.warnings
                    .add_for_service(&service.name, "x-orc-route", text);
            }
            containers[index]["imagePullPolicy"] = match service.pull_policy.as_deref() {
                Some("always") => "Always".into(),
                Some("never") => "Never".into(),
                Some("missing" | "if_not_present") => "IfNotPresent".into(),
                _ => continue,
            };
        }
        if let Some(schedule) = &service.schedule {
            let (cron, zone) = schedule.parts();
            workload["kind"] = "CronJob".into();
            workload["spec"] = json!({
                "schedule": cron,
                "timeZone": zone.unwrap_or("Etc/UTC"),
                "concurrencyPolicy": "Forbid",
                "jobTemplate": { "spec": workload["spec"].take() },
            });
        }
        Object::from_value(workload)
    }
}

fn object(api_version: &str, kind: &str, spec: Value) -> Object {
    let mut object = Object::new(api_version, kind, "", "");
    object.set(&["spec"], spec);
    object
}
