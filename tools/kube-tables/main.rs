//! Generates the protobuf message table and the list merge rules from the Go types of the Kubernetes API.
//!
//! Usage, from the repository root: `kube-tables API APIMACHINERY APIEXTENSIONS AGGREGATOR`. The arguments
//! are checkouts of kubernetes/api, kubernetes/apimachinery, kubernetes/apiextensions-apiserver and
//! kubernetes/kube-aggregator, at the release that the `k8s-openapi` feature in `Cargo.toml` selects.

mod go;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs;
use std::path::Path;

use go::{Declaration, Field, Types};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The API groups that orc serves, at version `v1` unless another is given.
const GROUPS: &str = "admissionregistration apps authentication authorization autoscaling autoscaling/v2 batch certificates coordination core discovery events flowcontrol networking node policy rbac resource scheduling storage";
const META_KINDS: &str =
    "APIGroupList APIResourceList APIVersions DeleteOptions PartialObjectMetadataList Status";

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [api, apimachinery, apiextensions, aggregator] = &arguments[..] else {
        return Err("usage: kube-tables API APIMACHINERY APIEXTENSIONS AGGREGATOR".into());
    };
    let mut types = Types::new();
    let mut read = |root: &Path, group: &str, file: &str| -> Result<()> {
        let (group, version) = group.split_once('/').unwrap_or((group, "v1"));
        let path = root.join(group).join(version).join(file);
        let source =
            fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        go::parse(&format!("{group}.{version}"), &source, &mut types);
        Ok(())
    };
    read(
        &Path::new(apimachinery).join("pkg/apis"),
        "meta",
        "types.go",
    )?;
    for file in ["types.go", "types_jsonschema.go"] {
        read(
            &Path::new(apiextensions).join("pkg/apis"),
            "apiextensions",
            file,
        )?;
    }
    read(
        &Path::new(aggregator).join("pkg/apis"),
        "apiregistration",
        "types.go",
    )?;
    for group in GROUPS.split(' ') {
        read(Path::new(api), group, "types.go")?;
    }
    let messages = messages(&types)?;
    let lines = messages
        .iter()
        .map(|(name, fields)| format!("{name}{fields}\n"));
    fs::write("src/cluster/kube/messages.txt", lines.collect::<String>())?;
    let rules = messages.keys().map(|name| merge_rules(&types, name));
    fs::write(
        "src/cluster/kube/schema/lists.txt",
        rules.collect::<Result<String>>()?,
    )?;
    Ok(())
}

fn fields<'t>(types: &'t Types, name: &str) -> &'t [Field] {
    match types.get(name) {
        Some(Declaration::Struct { fields, .. }) => fields,
        _ => &[],
    }
}

fn package(name: &str) -> &str {
    name.rsplit_once('.').map_or(name, |(package, _)| package)
}

/// Returns the fields of each kind, and of each message that a kind refers to, by message name.
fn messages(types: &Types) -> Result<BTreeMap<String, String>> {
    let is_kind = |name: &&String| {
        let has = |go_type: &str| {
            fields(types, name)
                .iter()
                .any(|field| field.go_type == go_type)
        };
        has("metav1.TypeMeta") && (has("metav1.ObjectMeta") || has("metav1.ListMeta"))
    };
    let mut pending: BTreeSet<String> = types.keys().filter(is_kind).cloned().collect();
    pending.extend(META_KINDS.split(' ').map(|kind| format!("meta.v1.{kind}")));
    let mut messages = BTreeMap::new();
    while let Some(name) = pending.pop_first() {
        let mut line = String::new();
        for field in fields(types, &name) {
            let Some(number) = field.tag("protobuf").split(',').nth(1) else {
                continue;
            };
            let shape = type_notation(types, package(&name), &field.go_type)?;
            let inner = shape.trim_matches(['[', ']', '{', '}']).strip_prefix('@');
            pending.extend(
                inner
                    .filter(|inner| *inner != name && !messages.contains_key(*inner))
                    .map(str::to_owned),
            );
            let json = Some(field.json_name()).filter(|json| !json.is_empty());
            // The alternatives of a union have no JSON names.
            let json = json.or(name.contains("JSONSchemaPropsOr").then_some(number));
            let presence = presence(field, &shape);
            line += &format!(" {number}:{}:{shape}{presence}", json.unwrap_or("+"));
        }
        messages.insert(name, line);
    }
    Ok(messages)
}

/// The suffix of a field that is in the JSON even if it has its zero value. `omitempty` has no effect on a struct.
fn presence(field: &Field, shape: &str) -> &'static str {
    let has = |option| {
        field
            .tag("json")
            .split(',')
            .skip(1)
            .any(|other| other == option)
    };
    let is_pointer = field.go_type.starts_with('*');
    let is_struct =
        shape.starts_with('@') || matches!(shape, "time" | "micro" | "quantity" | "intstr" | "raw");
    if field.json_name().is_empty()
        || has("omitzero")
        || has("omitempty") && (is_pointer || !is_struct)
    {
        ""
    } else if is_pointer && is_struct {
        "?!"
    } else {
        "!"
    }
}

/// Converts a Go type in `package` to the notation of `messages.txt`.
fn type_notation(types: &Types, package: &str, go_type: &str) -> Result<String> {
    if let Some(target) = go_type.strip_prefix('*') {
        let shape = type_notation(types, package, target)?;
        let is_scalar = matches!(shape.as_str(), "s" | "i" | "b" | "f");
        return Ok(if is_scalar { shape + "?" } else { shape });
    }
    if let Some(item) = go_type.strip_prefix("[]").filter(|item| *item != "byte") {
        return Ok(format!("[{}]", type_notation(types, package, item)?));
    }
    if let Some((_, value)) = go_type
        .strip_prefix("map[")
        .and_then(|rest| rest.split_once(']'))
    {
        // A map cannot hold a list, so protobuf wraps it in a message.
        return Ok(format!(
            "{{{}}}",
            type_notation(types, package, value)?.replace("[s]", "items")
        ));
    }
    let name = match go_type.split_once('.') {
        Some(("metav1", name)) => format!("meta.v1.{name}"),
        Some(("v1" | "corev1" | "apiv1", name)) => format!("core.v1.{name}"),
        Some(_) => go_type.to_owned(),
        None => format!("{package}.{go_type}"),
    };
    let scalar = match (go_type, name.as_str()) {
        ("string" | "types.UID", _) => "s",
        ("int32" | "int64", _) => "i",
        ("bool", _) => "b",
        ("float64", _) => "f",
        ("[]byte", _) => "bytes",
        (_, "meta.v1.Time") => "time",
        (_, "meta.v1.MicroTime") => "micro",
        (_, "meta.v1.Verbs") => "items",
        (_, "meta.v1.FieldsV1" | "runtime.RawExtension" | "apiextensions.v1.JSON") => "raw",
        (_, "resource.Quantity") => "quantity",
        (_, "intstr.IntOrString") => "intstr",
        _ => {
            return match types.get(&name) {
                Some(Declaration::Alias(target)) => {
                    type_notation(types, self::package(&name), target)
                }
                Some(Declaration::Struct { .. }) => Ok(format!("@{name}")),
                None => Err(format!("unknown type {go_type} in {package}").into()),
            };
        }
    };
    Ok(scalar.to_owned())
}

/// Returns the `lists.txt` lines for a struct. Lists that are replaced as a whole and maps that are merged by
/// key get no line.
fn merge_rules(types: &Types, name: &str) -> Result<String> {
    let definition = match name.strip_prefix("meta.") {
        Some(rest) => format!("io.k8s.apimachinery.pkg.apis.meta.{rest}"),
        None if name.starts_with("apiextensions.") => {
            format!("io.k8s.apiextensions-apiserver.pkg.apis.{name}")
        }
        None if name.starts_with("apiregistration.") => {
            format!("io.k8s.kube-aggregator.pkg.apis.{name}")
        }
        None => format!("io.k8s.api.{name}"),
    };
    let mut lines = String::new();
    // A JSON schema is replaced as a whole.
    if name.contains("JSONSchemaProps") {
        return Ok(lines);
    }
    if matches!(
        types.get(name),
        Some(Declaration::Struct { atomic: true, .. })
    ) {
        lines += &format!("{definition} - atomic - -\n");
    }
    let mut owners = vec![name.to_owned()];
    while let Some(owner) = owners.pop() {
        for field in fields(types, &owner)
            .iter()
            .filter(|field| !field.tag("protobuf").is_empty())
        {
            let shape = type_notation(types, package(&owner), &field.go_type)?;
            if field.json_name().is_empty() {
                owners.extend(shape.strip_prefix('@').map(str::to_owned));
            } else if let Some(rule) = merge_rule(field, shape.starts_with('[')) {
                lines += &format!("{definition} {} {rule}\n", field.json_name());
            }
        }
    }
    Ok(lines)
}

fn merge_rule(field: &Field, is_list: bool) -> Option<String> {
    let strategy = field.tag("patchStrategy");
    let patch = match field.tag("patchMergeKey") {
        _ if !strategy.contains("merge") => "-",
        "" => "set",
        key => key,
    };
    let retain = if strategy.contains("retainKeys") {
        "retain"
    } else {
        "-"
    };
    let is_atomic = |marker| field.markers(marker) == ["atomic"];
    let apply = match field.markers("listType")[..] {
        ["map"] => field.markers("listMapKey").join(","),
        ["set"] => "set".to_owned(),
        _ if is_list && patch == "-" => return None,
        _ if is_list || is_atomic("mapType") || is_atomic("structType") => "atomic".to_owned(),
        _ if retain == "-" => return None,
        _ => "-".to_owned(),
    };
    Some(format!("{apply} {patch} {retain}"))
}

#[test]
fn reads_tags_markers_and_inlined_structs() {
    let source = r#"
        type Name string
        // +structType=atomic
        type Port struct {
            Name *Name `json:"name,omitempty" protobuf:"bytes,1,opt,name=name"`
        }
        type Common struct {
            // +listType=map
            // +listMapKey=port
            // +listMapKey=protocol
            Ports []Port `json:"ports" patchStrategy:"merge,retainKeys" patchMergeKey:"port" protobuf:"bytes,6,rep"`
            Args []string `json:"args" protobuf:"bytes,7,rep"`
        }
        type Thing struct {
            metav1.TypeMeta `json:",inline"`
            metav1.ObjectMeta `json:"metadata" protobuf:"bytes,1,opt"`
            Common `json:",inline" protobuf:"bytes,2,opt"`
        }"#;
    let mut types = Types::new();
    go::parse("meta.v1", "type ObjectMeta struct{}", &mut types);
    go::parse("x.v1", source, &mut types);
    let messages = messages(&types).expect("all referenced types are declared");
    assert_eq!(
        messages["x.v1.Thing"],
        " 1:metadata:@meta.v1.ObjectMeta! 2:+:@x.v1.Common"
    );
    assert_eq!(
        messages["x.v1.Common"],
        " 6:ports:[@x.v1.Port]! 7:args:[s]!"
    );
    assert_eq!(messages["x.v1.Port"], " 1:name:s?");
    let rules = |name| merge_rules(&types, name).expect("all referenced types are declared");
    assert_eq!(
        rules("x.v1.Thing"),
        "io.k8s.api.x.v1.Thing ports port,protocol port retain\n"
    );
    assert_eq!(rules("x.v1.Port"), "io.k8s.api.x.v1.Port - atomic - -\n");
}
