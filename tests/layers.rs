//! Enforces the dependency structure of the crates.
//!
//! [`LAYERS`] lists the crates that each crate may use, so a change to the architecture shows up as a change
//! to that table. Within a crate, modules must not import each other cyclically, and every file must be
//! reachable from `lib.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Every layer with the layers that it may use, lowest first.
const LAYERS: &[(&str, &[&str])] = &[
    ("async-trait", &[]),
    ("base", &[]),
    ("linux", &["base"]),
    ("tls", &["base"]),
    ("grpc", &["base"]),
    ("host", &["base"]),
    ("identity", &["base"]),
    ("notation", &["base", "host"]),
    ("archive", &["base", "host", "linux", "notation"]),
    ("snapshot", &["archive", "base", "linux"]),
    ("registry", &["base", "host", "notation", "tls"]),
    ("dockerfile", &["base", "host", "notation", "registry"]),
    (
        "image",
        &[
            "archive", "base", "host", "linux", "notation", "registry", "tls",
        ],
    ),
    (
        "builder",
        &[
            "archive",
            "base",
            "dockerfile",
            "host",
            "image",
            "linux",
            "notation",
            "registry",
        ],
    ),
    ("runtime", &["base", "host", "linux", "tls"]),
    ("net", &["base", "host", "linux"]),
    (
        "engine",
        &[
            "archive",
            "base",
            "builder",
            "dockerfile",
            "grpc",
            "host",
            "identity",
            "image",
            "linux",
            "net",
            "notation",
            "registry",
            "runtime",
            "snapshot",
        ],
    ),
    ("telemetry", &["base", "engine", "host", "net"]),
    ("proxy", &["base", "host", "tls"]),
    ("ingress", &["base", "host", "identity", "proxy", "tls"]),
    ("compose", &["base", "host", "identity", "notation", "tls"]),
    ("docker-api", &["base", "compose", "host", "notation"]),
    (
        "buildkit",
        &[
            "archive",
            "base",
            "docker-api",
            "dockerfile",
            "grpc",
            "host",
            "image",
            "linux",
            "notation",
            "registry",
        ],
    ),
    ("store", &["base"]),
    ("kube", &["base", "identity", "tls"]),
    ("swarm", &["base", "host", "identity", "kube"]),
    ("marathon", &["kube", "swarm"]),
    ("mesos", &["base", "kube", "marathon", "swarm"]),
    (
        "apiserver",
        &["base", "host", "identity", "kube", "store", "swarm", "tls"],
    ),
    ("reconcile", &["base", "host", "kube", "notation", "swarm"]),
    ("scheduler", &["base", "host", "kube", "reconcile", "swarm"]),
    ("swarm-api", &["base", "host", "kube", "reconcile", "swarm"]),
    (
        "volumes",
        &[
            "base",
            "host",
            "kube",
            "notation",
            "reconcile",
            "scheduler",
            "swarm",
            "swarm-api",
        ],
    ),
    (
        "controllers",
        &[
            "base",
            "host",
            "kube",
            "reconcile",
            "scheduler",
            "swarm",
            "swarm-api",
            "tls",
        ],
    ),
    (
        "kubelet",
        &[
            "base",
            "grpc",
            "host",
            "identity",
            "kube",
            "notation",
            "reconcile",
            "scheduler",
            "swarm",
            "swarm-api",
            "tls",
            "volumes",
        ],
    ),
    (
        "ingress-controller",
        &[
            "base",
            "controllers",
            "host",
            "identity",
            "ingress",
            "kube",
            "reconcile",
            "swarm",
        ],
    ),
    (
        "membership",
        &[
            "apiserver",
            "base",
            "controllers",
            "docker-api",
            "engine",
            "grpc",
            "host",
            "identity",
            "ingress-controller",
            "kube",
            "kubelet",
            "mesos",
            "net",
            "reconcile",
            "store",
            "swarm",
            "swarm-api",
            "telemetry",
            "volumes",
        ],
    ),
    ("records", &["base", "compose", "host", "kube", "swarm-api"]),
    (
        "alerts",
        &[
            "base",
            "compose",
            "docker-api",
            "host",
            "kube",
            "records",
            "swarm",
            "tls",
        ],
    ),
    (
        "projects",
        &[
            "base",
            "compose",
            "docker-api",
            "host",
            "kube",
            "notation",
            "records",
            "swarm",
        ],
    ),
    (
        "source",
        &["base", "compose", "docker-api", "notation", "records"],
    ),
    (
        "backup",
        &[
            "archive",
            "base",
            "compose",
            "host",
            "kube",
            "reconcile",
            "records",
            "snapshot",
            "swarm",
            "tls",
        ],
    ),
    (
        "terminal",
        &["base", "compose", "dockerfile", "host", "notation"],
    ),
    (
        "commands",
        &[
            "archive",
            "base",
            "compose",
            "docker-api",
            "dockerfile",
            "host",
            "notation",
            "registry",
            "terminal",
            "tls",
        ],
    ),
    (
        "lab",
        &[
            "base",
            "compose",
            "docker-api",
            "host",
            "membership",
            "net",
            "runtime",
        ],
    ),
    (
        "apply",
        &[
            "base", "compose", "host", "kube", "marathon", "notation", "registry", "terminal",
        ],
    ),
    (
        "deploy",
        &[
            "apply",
            "archive",
            "base",
            "commands",
            "compose",
            "docker-api",
            "dockerfile",
            "host",
            "kube",
            "notation",
            "reconcile",
            "swarm",
            "terminal",
            "tls",
        ],
    ),
    (
        "dashboard",
        &[
            "apply",
            "base",
            "commands",
            "compose",
            "deploy",
            "docker-api",
            "host",
            "kube",
            "scheduler",
            "terminal",
        ],
    ),
    (
        "cli",
        &[
            "apply",
            "base",
            "commands",
            "compose",
            "dashboard",
            "deploy",
            "docker-api",
            "host",
            "kube",
            "notation",
            "registry",
            "scheduler",
            "terminal",
        ],
    ),
];

/// The layers of the client, which is also built for macOS and Windows. They use only each other.
const CLIENT_LAYERS: &[&str] = &[
    "apply",
    "archive",
    "async-trait",
    "base",
    "cli",
    "commands",
    "compose",
    "dashboard",
    "deploy",
    "docker-api",
    "dockerfile",
    "host",
    "identity",
    "kube",
    "marathon",
    "notation",
    "reconcile",
    "registry",
    "scheduler",
    "swarm",
    "terminal",
    "tls",
];

/// Within the client's layers, only modules with these names may use OS-specific APIs.
const SYSTEM_MODULES: &[&str] = &["linux", "macos", "unix", "windows"];

/// The parts of the client's layers that only the daemon compiles.
const DAEMON_ONLY: &[&str] = &[
    "common/base/bridge_net.rs",
    "common/base/stall.rs",
    "containers/docker-api/server",
];

/// Crates that any layer's `testing.rs` or `tests.rs` may use: only tests compile those files.
const TEST_ONLY_DEPENDENCIES: &[&str] = &["hostile", "apiserver", "store"];

/// Layers that must not access the system directly, only through traits. Their `clippy.toml` enforces it.
const WITHOUT_SYSTEM_CALLS: &[&str] = &[
    "host",
    "notation",
    "compose",
    "swarm",
    "reconcile",
    "scheduler",
    "swarm-api",
    "volumes",
    "controllers",
    "kubelet",
    "ingress-controller",
    "projects",
];

fn src_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}

/// Returns the crates in `directory` and in its groups.
fn crate_dirs(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).expect("list the source directory") {
        let path = entry.expect("read the directory entry").path();
        if path.join("Cargo.toml").exists() {
            found.push(path);
        } else if path.is_dir() {
            found.extend(crate_dirs(&path));
        }
    }
    found
}

fn layer_dir(layer: &str) -> PathBuf {
    crate_dirs(&src_dir())
        .into_iter()
        .find(|path| path.ends_with(layer))
        .unwrap_or_else(|| panic!("src has no crate {layer}"))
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

fn leading_package_name(text: &str) -> &str {
    text.split(|c: char| !c.is_alphanumeric() && c != '-')
        .next()
        .unwrap_or_default()
}

#[test]
fn manifests_depend_only_on_lower_layers() {
    for (layer, allowed) in LAYERS {
        let manifest = layer_dir(layer).join("Cargo.toml");
        let manifest = std::fs::read_to_string(&manifest).expect("read the layer's Cargo.toml");
        assert!(
            manifest.contains(&format!("name = \"orc-{layer}\"")),
            "the package in {layer} is not named orc-{layer}"
        );
        let dependencies = manifest
            .split("[dev-dependencies]")
            .next()
            .unwrap_or_default();
        for used in text_after(dependencies, "orc-")
            .into_iter()
            .map(leading_package_name)
        {
            assert!(
                used == *layer || allowed.contains(&used),
                "{layer} may not depend on {used}"
            );
        }
    }
}

#[test]
fn code_uses_only_lower_layers() {
    for (layer, allowed) in LAYERS {
        for file in rust_files(&layer_dir(layer)) {
            for rest in text_after(&non_test_code(&file), "orc_") {
                let used = &*leading_identifier(rest).replace('_', "-");
                let is_path = rest[used.len()..].starts_with("::");
                let is_test = file.ends_with("testing.rs") || file.ends_with("tests.rs");
                let is_test_dependency = is_test && TEST_ONLY_DEPENDENCIES.contains(&used);
                assert!(
                    !is_path || is_test_dependency || allowed.contains(&used),
                    "{} may not use orc-{used}",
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
        used.map(leading_package_name).collect::<BTreeSet<_>>(),
        CLIENT_LAYERS.iter().copied().collect()
    );
}

#[test]
fn client_uses_os_apis_only_in_os_modules() {
    for file in CLIENT_LAYERS
        .iter()
        .flat_map(|layer| rust_files(&layer_dir(layer)))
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
    let table = LAYERS.iter().map(|(layer, _)| layer_dir(layer));
    assert_eq!(BTreeSet::from_iter(crate_dirs(&src_dir())), table.collect());
}

#[test]
fn layers_without_system_calls_ban_them_in_clippy() {
    for layer in WITHOUT_SYSTEM_CALLS {
        let path = layer_dir(layer).join("clippy.toml");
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

/// The client gathers inputs and words events. Only the daemon's jobs change a project.
#[test]
fn jobs_are_in_no_client_and_neither_read_a_checkout_nor_print() {
    for (layer, allowed) in LAYERS {
        assert!(
            !CLIENT_LAYERS.contains(layer) || !allowed.contains(&"projects"),
            "{layer} is part of the client, and may not use projects"
        );
        for banned in ["terminal", "commands", "apply", "archive", "deploy"] {
            assert!(
                *layer != "projects" || !allowed.contains(&banned),
                "projects may not use {banned}"
            );
        }
    }
    for file in rust_files(&layer_dir("projects")) {
        let code = non_test_code(&file);
        for banned in [
            "std::fs",
            "tokio::fs",
            "orc_base::fs",
            "std::env",
            "std::io",
            "std::process",
            "tokio::process",
            "print!",
            "println!",
            "dbg!",
            ".exists()",
            ".is_dir()",
            ".is_file()",
            ".canonicalize()",
            ".read_dir()",
            ".read_link()",
            ".symlink_metadata()",
            "load::load",
            "LoadOptions",
        ] {
            assert!(!code.contains(banned), "{} uses {banned}", file.display());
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
        for file in rust_files(&layer_dir(layer)) {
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
    let root = layer_dir(layer);
    let manifest = std::fs::read_to_string(root.join("Cargo.toml")).expect("read the manifest");
    // It is a crate of its own.
    let build_script = (!manifest.contains("\nbuild = false")).then(|| root.join("build.rs"));
    rust_files(&root)
        .into_iter()
        .filter(|file| Some(file) != build_script.as_ref())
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
