//! Enforces the dependency structure of the crates.
//!
//! [`LAYERS`] lists the crates that each crate may use, so a change to the architecture shows up as a change
//! to that table. Within a crate, modules must not import each other cyclically, and every file must be
//! reachable from `lib.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Every layer with the layers that it may use, lowest first.
const LAYERS: &[(&str, &[&str])] = &[
    ("base", &[]),
    ("linux", &["base"]),
    ("tls", &["base"]),
    ("grpc", &["base"]),
    ("host", &["base"]),
    ("identity", &["base"]),
    ("spec", &["base", "host"]),
    ("archive", &["base", "host", "linux", "spec"]),
    ("snapshot", &["archive", "base", "linux"]),
    ("registry", &["base", "host", "spec", "tls"]),
    ("dockerfile", &["base", "host", "registry", "spec"]),
    (
        "image",
        &[
            "archive", "base", "host", "linux", "registry", "spec", "tls",
        ],
    ),
    (
        "build",
        &[
            "archive",
            "base",
            "dockerfile",
            "host",
            "image",
            "linux",
            "registry",
            "spec",
        ],
    ),
    ("runtime", &["base", "tls", "linux", "host"]),
    ("net", &["base", "linux", "host"]),
    (
        "engine",
        &[
            "archive",
            "base",
            "build",
            "dockerfile",
            "grpc",
            "host",
            "identity",
            "image",
            "linux",
            "net",
            "registry",
            "runtime",
            "snapshot",
            "spec",
        ],
    ),
    ("telemetry", &["base", "host", "net", "engine"]),
    ("proxy", &["base", "tls", "host"]),
    ("ingress", &["base", "identity", "tls", "host", "proxy"]),
    ("docker", &["base", "host", "spec"]),
    (
        "buildkit",
        &[
            "archive", "base", "docker", "grpc", "host", "image", "linux", "registry", "spec",
        ],
    ),
    ("compose", &["base", "identity", "host", "spec"]),
    ("store", &["base"]),
    ("kube", &["base", "identity"]),
    ("swarm", &["base", "identity", "host", "kube"]),
    ("mesos", &["base", "kube", "swarm"]),
    (
        "apiserver",
        &["base", "host", "swarm", "identity", "tls", "store", "kube"],
    ),
    (
        "cluster",
        &[
            "base", "identity", "tls", "host", "spec", "kube", "swarm", "ingress", "grpc",
        ],
    ),
    (
        "node",
        &[
            "base",
            "grpc",
            "identity",
            "host",
            "net",
            "engine",
            "docker",
            "store",
            "kube",
            "apiserver",
            "swarm",
            "cluster",
            "mesos",
            "telemetry",
        ],
    ),
    (
        "attention",
        &["base", "tls", "compose", "docker", "host", "kube", "swarm"],
    ),
    (
        "backup",
        &[
            "archive", "base", "compose", "host", "kube", "snapshot", "tls",
        ],
    ),
    ("ui", &["base", "compose", "host", "spec"]),
    (
        "client",
        &[
            "archive",
            "base",
            "compose",
            "docker",
            "dockerfile",
            "host",
            "registry",
            "spec",
            "tls",
            "ui",
        ],
    ),
    (
        "lab",
        &[
            "base", "compose", "docker", "host", "net", "node", "runtime",
        ],
    ),
    (
        "apply",
        &[
            "base", "compose", "host", "kube", "mesos", "registry", "spec", "ui",
        ],
    ),
    (
        "project",
        &[
            "apply",
            "archive",
            "base",
            "client",
            "compose",
            "docker",
            "dockerfile",
            "host",
            "kube",
            "spec",
            "swarm",
            "ui",
        ],
    ),
    (
        "dashboard",
        &[
            "apply",
            "attention",
            "base",
            "client",
            "cluster",
            "compose",
            "docker",
            "host",
            "kube",
            "project",
            "ui",
        ],
    ),
    (
        "cli",
        &[
            "apply",
            "base",
            "client",
            "cluster",
            "compose",
            "dashboard",
            "docker",
            "host",
            "kube",
            "project",
            "registry",
            "spec",
            "ui",
        ],
    ),
];

/// The layers of the client, which is also built for macOS and Windows. They use only each other.
const CLIENT_LAYERS: &[&str] = &[
    "apply",
    "archive",
    "attention",
    "base",
    "cli",
    "client",
    "cluster",
    "compose",
    "dashboard",
    "docker",
    "dockerfile",
    "grpc",
    "host",
    "identity",
    "kube",
    "mesos",
    "project",
    "registry",
    "spec",
    "swarm",
    "tls",
    "ui",
];

/// Within the client's layers, only modules with these names may use OS-specific APIs.
const SYSTEM_MODULES: &[&str] = &["linux", "macos", "unix", "windows"];

/// The parts of the client's layers that only the daemon compiles.
const DAEMON_ONLY: &[&str] = &["base/bridge_net.rs", "docker/server"];

/// Crates that any layer's `testing.rs` or `tests.rs` may use: only tests compile those files.
const TEST_ONLY_DEPENDENCIES: &[&str] = &["hostile", "apiserver", "store"];

/// Layers that must not access the system directly, only through traits. Their `clippy.toml` enforces it.
const WITHOUT_SYSTEM_CALLS: &[&str] = &["host", "spec", "compose", "swarm", "cluster"];

fn src_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}

fn rust_files(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).expect("list the source directory") {
        let path = entry.expect("read the directory entry").path();
        let is_excluded = path
            .file_name()
            .is_some_and(|name| name == "tests" || name == "testdata" || name == "node_modules");
        if path.is_dir() && !is_excluded {
            files.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files.sort();
    files
}

/// Returns a file's source without its unit tests and without anything after `//` on a line.
fn non_test_code(path: &Path) -> String {
    let text = std::fs::read_to_string(path).expect("read the source file");
    let end = text.find("#[cfg(test)]\nmod tests").unwrap_or(text.len());
    text[..end]
        .lines()
        .map(|line| line.split("//").next().unwrap_or_default())
        .collect::<Vec<_>>()
        .join("\n")
}

/// Returns the text after each occurrence of `prefix` at the start of a path. For `crate::`, the results
/// begin with `a::b`, `{a::b, c}` and so on.
fn text_after<'t>(text: &'t str, prefix: &str) -> Vec<&'t str> {
    text.match_indices(prefix)
        .filter(|(at, _)| {
            let before = text[..*at].chars().next_back();
            before.is_none_or(|c| !c.is_alphanumeric() && c != '_' && c != ':')
        })
        .map(|(at, _)| &text[at + prefix.len()..])
        .collect()
}

fn leading_identifier(text: &str) -> &str {
    let end = text
        .find(|c: char| !c.is_alphanumeric() && c != '_')
        .unwrap_or(text.len());
    &text[..end]
}

#[test]
fn manifests_depend_only_on_lower_layers() {
    for (layer, allowed) in LAYERS {
        let manifest = src_dir().join(layer).join("Cargo.toml");
        let manifest = std::fs::read_to_string(&manifest).expect("read the layer's Cargo.toml");
        let dependencies = manifest
            .split("[dev-dependencies]")
            .next()
            .unwrap_or_default();
        for used in text_after(dependencies, "orc-")
            .into_iter()
            .map(leading_identifier)
        {
            let own = dependencies.contains(&format!("name = \"orc-{used}\""));
            assert!(
                own || allowed.contains(&used),
                "{layer} may not depend on {used}"
            );
        }
    }
}

#[test]
fn code_uses_only_lower_layers() {
    for (layer, allowed) in LAYERS {
        for file in rust_files(&src_dir().join(layer)) {
            for rest in text_after(&non_test_code(&file), "orc_") {
                let used = leading_identifier(rest);
                let is_path = rest[used.len()..].starts_with("::");
                let is_test = file.ends_with("testing.rs") || file.ends_with("tests.rs");
                let is_test_dependency = is_test && TEST_ONLY_DEPENDENCIES.contains(&used);
                assert!(
                    !is_path || is_test_dependency || allowed.contains(&used),
                    "{} may not use orc_{used}",
                    file.display()
                );
            }
        }
    }
}

/// Uses `cargo tree`, so that features and target-specific dependencies are taken into account.
#[test]
fn the_client_is_built_without_the_daemon() {
    let output = std::process::Command::new(env!("CARGO"))
        .args(["tree", "--frozen", "--package=orc", "--no-default-features"])
        .args(["--edges=normal", "--prefix=none"])
        .current_dir(crate::REPOSITORY)
        .output()
        .expect("run cargo tree");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let tree = String::from_utf8_lossy(&output.stdout);
    let used = tree.lines().filter_map(|line| line.strip_prefix("orc-"));
    assert_eq!(
        used.map(leading_identifier).collect::<BTreeSet<_>>(),
        CLIENT_LAYERS.iter().copied().collect()
    );
}

#[test]
fn client_uses_os_apis_only_in_os_modules() {
    for file in CLIENT_LAYERS
        .iter()
        .flat_map(|layer| rust_files(&src_dir().join(layer)))
    {
        let path = file
            .strip_prefix(src_dir())
            .expect("the file is outside src");
        let is_named = |names: &[&str]| {
            let path = path.with_extension("");
            path.iter()
                .any(|part| names.iter().any(|name| part == *name))
        };
        if is_named(SYSTEM_MODULES)
            || is_named(&["tests"])
            || DAEMON_ONLY.iter().any(|part| path.starts_with(part))
        {
            continue;
        }
        // Skip Unix-only items, such as a trait implementation for a Unix type.
        let code = non_test_code(&file);
        let items = code
            .split("\n\n")
            .filter(|item| !item.starts_with("#[cfg(unix)]"));
        let code = items.collect::<String>();
        for interface in [
            "std::os::",
            "rustix::",
            "libc::",
            "windows_sys::",
            "signal::unix",
            "UnixStream",
        ] {
            assert!(
                !code.contains(interface),
                "{} uses {interface}: see `orc_base::os`",
                path.display()
            );
        }
    }
}

#[test]
fn layer_table_lists_every_crate() {
    let mut found = BTreeSet::new();
    for entry in std::fs::read_dir(src_dir()).expect("list src") {
        let path = entry.expect("read the directory entry").path();
        if path.join("Cargo.toml").exists() {
            found.insert(
                path.file_name()
                    .expect("the path has no file name")
                    .to_string_lossy()
                    .into_owned(),
            );
        }
    }
    let table: BTreeSet<String> = LAYERS
        .iter()
        .map(|(layer, _)| (*layer).to_owned())
        .collect();
    assert_eq!(found, table);
}

#[test]
fn layers_without_system_calls_ban_them_in_clippy() {
    for layer in WITHOUT_SYSTEM_CALLS {
        let path = src_dir().join(layer).join("clippy.toml");
        let rules = std::fs::read_to_string(path).expect("read clippy.toml");
        for banned in [
            "std::fs::read",
            "std::process::Command::new",
            "std::net::TcpStream::connect",
        ] {
            assert!(
                rules.contains(banned),
                "{layer}/clippy.toml does not ban {banned}"
            );
        }
    }
}

#[test]
fn debug_assertions_are_on_wherever_they_can_fail() {
    let manifest = include_str!("../Cargo.toml");
    for (layer, _) in LAYERS {
        if manifest.contains(&format!("\norc-{layer}.debug-assertions = true\n")) {
            continue;
        }
        for file in rust_files(&src_dir().join(layer)) {
            let code = non_test_code(&file);
            let has_checks =
                !text_after(&code, "unsafe {").is_empty() || code.contains("debug_assert");
            assert!(
                !has_checks || file.ends_with("windows.rs"),
                "{} needs `orc-{layer}.debug-assertions = true` in Cargo.toml",
                file.display()
            );
        }
    }
}

/// Returns a layer's files by module path: `""` is `lib.rs` and `"a::b"` is `a/b.rs`.
fn modules(layer: &str) -> BTreeMap<String, PathBuf> {
    let root = src_dir().join(layer);
    rust_files(&root)
        .into_iter()
        .map(|file| {
            let path = file
                .strip_prefix(&root)
                .expect("the file is outside its layer")
                .with_extension("");
            let path = path.to_string_lossy().replace('/', "::");
            let path = path.trim_end_matches("::mod").to_owned();
            let path = match path.as_str() {
                "lib" => String::new(),
                _ => path,
            };
            (path, file)
        })
        .collect()
}

/// Returns the longest prefix of `path`, the text after `crate::`, that is a module with its own file.
fn module_of(path: &str, modules: &BTreeMap<String, PathBuf>) -> String {
    let mut found = String::new();
    let mut rest = path;
    loop {
        let name = leading_identifier(rest);
        let next = match found.is_empty() {
            true => name.to_owned(),
            false => format!("{found}::{name}"),
        };
        if name.is_empty() || !modules.contains_key(&next) {
            return found;
        }
        found = next;
        rest = rest[name.len()..].strip_prefix("::").unwrap_or_default();
    }
}

/// Returns the modules that each module imports.
fn imports(layer: &str) -> BTreeMap<String, BTreeSet<String>> {
    let modules = modules(layer);
    let mut imports = BTreeMap::new();
    for (module, file) in &modules {
        let code = non_test_code(file);
        let mut used = BTreeSet::new();
        for path in text_after(&code, "crate::") {
            match path.strip_prefix('{') {
                Some(group) => {
                    let group = group.split('}').next().unwrap_or_default();
                    used.extend(
                        group
                            .split(',')
                            .map(|path| module_of(path.trim(), &modules)),
                    );
                }
                None => {
                    used.insert(module_of(path, &modules));
                }
            }
        }
        used.remove(module);
        imports.insert(module.clone(), used);
    }
    imports
}

#[test]
fn no_import_cycles_within_a_layer() {
    for (layer, _) in LAYERS {
        let imports = imports(layer);
        let mut visited = BTreeSet::new();
        for module in imports.keys() {
            check_for_cycles(layer, module, &imports, &mut Vec::new(), &mut visited);
        }
    }
}

fn check_for_cycles(
    layer: &str,
    module: &str,
    imports: &BTreeMap<String, BTreeSet<String>>,
    path: &mut Vec<String>,
    visited: &mut BTreeSet<String>,
) {
    if let Some(start) = path.iter().position(|other| other == module) {
        let cycle = path[start..].join(" → ");
        panic!("import cycle in {layer}: {cycle} → {module} (\"\" is lib.rs)");
    }
    if !visited.contains(module) {
        path.push(module.to_owned());
        for next in &imports[module] {
            check_for_cycles(layer, next, imports, path, visited);
        }
        path.pop();
        visited.insert(module.to_owned());
    }
}

#[test]
fn every_file_is_declared_as_a_module() {
    for (layer, _) in LAYERS {
        let modules = modules(layer);
        for (module, file) in &modules {
            let Some((parent, name)) = module
                .rsplit_once("::")
                .or((!module.is_empty()).then_some(("", module)))
            else {
                continue;
            };
            let parent = modules
                .get(parent)
                .unwrap_or_else(|| panic!("{} has no parent module", file.display()));
            let text = std::fs::read_to_string(parent).expect("read the source file");
            let declared = text.lines().any(|line| {
                let line = line.trim();
                line.ends_with(&format!("mod {name};"))
            });
            assert!(declared, "{} is not declared as a module", file.display());
        }
    }
}

#[test]
fn every_file_has_a_header() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    for directory in ["src", "tests"] {
        for file in rust_files(&root.join(directory)) {
            let text = std::fs::read_to_string(&file).expect("read the source file");
            assert!(
                text.starts_with("//!"),
                "{} has no `//!` header",
                file.display()
            );
        }
    }
}
