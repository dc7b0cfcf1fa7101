//! Converts a project's builds to the `docker buildx bake` format, for `build --print`. Performs no I/O.

use orc_base::Result;
use orc_compose::image_build::Overrides;
use orc_compose::model::Project;
use orc_compose::model::service::{Build, Service};
use serde_json::{Map, Value, json};

/// The bake definition for `services`, or for all services if it is empty.
pub fn bake(
    project: &Project,
    services: &[String],
    with_dependencies: bool,
    overrides: &Overrides,
) -> Result<Value> {
    let mut selected = project.select(services)?;
    if with_dependencies {
        selected = project.with_dependencies(&selected);
    }
    let targets: Map<String, Value> = selected
        .iter()
        .filter_map(|name| project.service(name))
        .filter_map(|service| {
            let build = service.build.as_ref()?;
            Some((
                service.name.clone(),
                target(project, service, build, overrides),
            ))
        })
        .collect();
    let names: Vec<&String> = targets.keys().collect();
    Ok(json!({"group": {"default": {"targets": names}}, "target": targets}))
}

fn target(project: &Project, service: &Service, build: &Build, overrides: &Overrides) -> Value {
    let mut args = build.args.clone();
    args.extend(overrides.args.clone());
    let tags: Vec<String> = std::iter::once(service.image_name(&project.name))
        .chain(build.tags.iter().cloned())
        .collect();
    let fields = [
        ("context", json!(build.context)),
        ("dockerfile", json!(build.dockerfile)),
        ("dockerfile-inline", json!(build.dockerfile_inline)),
        ("args", json!(args)),
        ("target", json!(build.target)),
        ("contexts", json!(build.additional_contexts)),
        ("cache-from", json!(build.cache_from)),
        ("cache-to", json!(build.cache_to)),
        ("tags", json!(tags)),
        ("pull", json!(build.pull || overrides.pull)),
        ("no-cache", json!(build.no_cache || overrides.no_cache)),
        ("output", json!(["type=docker"])),
    ];
    let present = fields.into_iter().filter(|(_, value)| is_set(value));
    let present = present.map(|(key, value)| (key.to_owned(), value));
    Value::Object(present.collect())
}

/// Null, false and empty values are omitted from the output.
fn is_set(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::Array(items) => !items.is_empty(),
        Value::Object(members) => !members.is_empty(),
        _ => true,
    }
}
