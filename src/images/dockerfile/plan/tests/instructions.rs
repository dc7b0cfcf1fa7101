//! One golden Dockerfile per instruction. The resulting config is compared field by field.

use std::collections::BTreeMap;

use serde_json::Value;

use super::golden;
use crate::syntax::ast::Dockerfile;

#[test]
fn instructions_produce_the_golden_config() {
    let mut seen = std::collections::BTreeSet::new();
    for path in golden::cases("instructions", "dockerfile") {
        let text = std::fs::read_to_string(&path).unwrap();
        let (_, plan) = golden::plan(&text, &golden::options("")).unwrap();
        let got: Value = serde_json::from_slice(&plan.config.render().unwrap()).unwrap();
        let golden_path = path.with_extension("json");
        if golden::bless() {
            let text = serde_json::to_string_pretty(&got).unwrap() + "\n";
            std::fs::write(&golden_path, text).unwrap();
        }
        let expected = std::fs::read(&golden_path).unwrap();
        let expected: Value = serde_json::from_slice(&expected).unwrap();
        let (expected, got) = (fields(&expected), fields(&got));
        let differences: Vec<String> = expected
            .keys()
            .chain(got.keys())
            .filter(|name| expected.get(*name) != got.get(*name))
            .map(|name| {
                format!(
                    "{name}: wanted {:?}, got {:?}",
                    expected.get(name),
                    got.get(name)
                )
            })
            .collect();
        assert!(
            differences.is_empty(),
            "{}: {differences:#?}",
            path.display()
        );
        let dockerfile = Dockerfile::parse("Dockerfile", text.as_bytes()).unwrap();
        let instructions = dockerfile
            .stages
            .iter()
            .flat_map(|stage| &stage.instructions);
        seen.extend(instructions.map(|instruction| instruction.kind.name()));
    }
    let all = [
        "ADD",
        "ARG",
        "CMD",
        "COPY",
        "ENTRYPOINT",
        "ENV",
        "EXPOSE",
        "HEALTHCHECK",
        "LABEL",
        "MAINTAINER",
        "ONBUILD",
        "RUN",
        "SHELL",
        "STOPSIGNAL",
        "USER",
        "VOLUME",
        "WORKDIR",
    ];
    assert_eq!(
        seen.into_iter().collect::<Vec<_>>(),
        all,
        "an instruction has no golden file"
    );
}

/// Flattens a JSON value into its leaves, keyed by a path such as `config.Env[0]`.
fn fields(value: &Value) -> BTreeMap<String, String> {
    let mut fields = BTreeMap::new();
    let mut pending = vec![(String::new(), value)];
    while let Some((path, value)) = pending.pop() {
        match value {
            Value::Object(map) if !map.is_empty() => {
                pending.extend(
                    map.iter()
                        .map(|(name, value)| (format!("{path}.{name}"), value)),
                );
            }
            Value::Array(list) if !list.is_empty() => {
                let items = list.iter().enumerate();
                pending.extend(items.map(|(index, value)| (format!("{path}[{index}]"), value)));
            }
            leaf => {
                fields.insert(path, leaf.to_string());
            }
        }
    }
    fields
}
