//! Restricts what remote Compose files can access on this host.
//!
//! The author of a published project or repository is untrusted. Files that are read to load or create the
//! project (env files, secrets, build contexts) must belong to the same remote source. Host access by
//! containers (paths, devices, namespaces, variables) is listed for the user to confirm before anything is
//! created. Each value is judged by the file it comes from, so values from the user's own files are trusted.
//! Works on the normalized tree and has no side effects.

use std::path::Path;

use orc_base::Result;
use orc_notation::git::is_remote_context;

use crate::load::diagnostics::Diagnostics;
use crate::load::files::{self, Files, resolve_symlinks};
use crate::load::select::Selection;
use crate::model::protection::BACKUP;
use crate::yaml::node::{FieldPath, Map, Node, Value};

/// Maximum number of access requests listed.
const MAX_REQUESTS: usize = 100;

/// Reports every path in a remote file that is outside its source. Relative paths are resolved against
/// `base`.
pub(crate) fn check_paths(
    tree: &Node,
    base: &Path,
    files: &dyn Files,
    diagnostics: &mut Diagnostics,
) -> Result<()> {
    // It would read any file as its password, write to any directory, and use the user's S3 credentials.
    if let Some((key, node)) =
        entries(tree.get(BACKUP)).find(|(_, node)| node.span.origin().is_some())
    {
        diagnostics.report(&FieldPath::ROOT.key(BACKUP).key(key), &node.span, "a remote file cannot configure backups: replace it in a local file with `!override` or `!reset`")?;
    }
    let mut checker = PathChecker {
        base,
        files,
        diagnostics,
    };
    let section = FieldPath::ROOT.key("services");
    for (name, node) in entries(tree.get("services")) {
        let field_path = section.key(name);
        for key in ["env_file", "label_file"] {
            let field_path = field_path.key(key);
            for (index, item) in items(node.get(key)).enumerate() {
                checker.check_node(item.get("path").unwrap_or(item), &field_path.index(index))?;
            }
        }
        if let Some(build) = node.get("build") {
            checker.check_build(build, &field_path.key("build"))?;
        }
        let develop = field_path.key("develop");
        let watch = develop.key("watch");
        for (index, rule) in items(node.at(&["develop", "watch"])).enumerate() {
            if let Some(path) = rule.get("path") {
                checker.check_node(path, &watch.index(index))?;
            }
        }
        let field_path = field_path.key("security_opt");
        for (index, item) in items(node.get("security_opt")).enumerate() {
            let text = item.text().unwrap_or_default();
            let profile = text.strip_prefix("seccomp").and_then(|rest| {
                let path = rest.strip_prefix(['=', ':'])?;
                (!matches!(path, "unconfined" | "builtin" | "")).then_some(path)
            });
            if let Some(profile) = profile {
                checker.check_path(profile, item, &field_path.index(index))?;
            }
        }
    }
    for section in ["secrets", "configs"] {
        let field_path = FieldPath::ROOT.key(section);
        for (name, node) in entries(tree.get(section)) {
            if let Some(file) = node.get("file") {
                checker.check_node(file, &field_path.key(name).key("file"))?;
            }
        }
    }
    Ok(())
}

struct PathChecker<'a> {
    base: &'a Path,
    files: &'a dyn Files,
    diagnostics: &'a mut Diagnostics,
}

impl PathChecker<'_> {
    /// Checks a node whose value is a path.
    fn check_node(&mut self, node: &Node, field_path: &FieldPath<'_>) -> Result<()> {
        self.check_path(node.text().unwrap_or_default(), node, field_path)
    }

    /// Checks a path that was extracted from `node`.
    fn check_path(&mut self, path: &str, node: &Node, field_path: &FieldPath<'_>) -> Result<()> {
        let Some(origin) = node.span.origin() else {
            return Ok(());
        };
        let path = resolve_symlinks(self.files, &files::join(self.base, path));
        if origin.allows(&path) {
            return Ok(());
        }
        let text = outside_source_message(&path, &origin.display_name);
        self.diagnostics.report(field_path, &node.span, text)
    }

    fn check_build(&mut self, build: &Node, field_path: &FieldPath<'_>) -> Result<()> {
        if let Some(context) = build.get("context")
            && let Some(text) = context.text()
            && !is_remote_context(text)
        {
            self.check_node(context, &field_path.key("context"))?;
            if let Some(file) = build.get("dockerfile") {
                let path = files::join(Path::new(text), file.text().unwrap_or_default());
                self.check_path(&path.to_string_lossy(), file, &field_path.key("dockerfile"))?;
            }
        }
        for key in ["additional_contexts", "ssh"] {
            let field_path = field_path.key(key);
            for (name, node) in entries(build.get(key)) {
                // Other values are images, services, URLs or the SSH agent.
                if node
                    .text()
                    .is_some_and(|text| text.starts_with(['/', '.', '~']))
                {
                    self.check_node(node, &field_path.key(name))?;
                }
            }
        }
        Ok(())
    }
}

/// The error message for a path outside the remote source.
pub(crate) fn outside_source_message(path: &Path, origin: &str) -> String {
    format!(
        "{} is outside the remote project {origin}, which may only reference its own files: remove the reference, or use a local copy of the project",
        path.display()
    )
}

/// Returns the provider programs that remote files name.
pub(crate) fn provider_programs(tree: &Node) -> Vec<String> {
    let services = entries(tree.get("services"));
    let named = services.filter_map(|(_, node)| node.at(&["provider", "type"]));
    let remote = named.filter(|node| is_remote(Some(node)));
    remote.filter_map(Node::scalar).collect()
}

/// Describes the host access that remote files request, one sentence per request. `variables` are those that
/// they reference and that are set.
pub(crate) fn host_access_requests(
    tree: &Node,
    project: &str,
    selection: &Selection,
    files: &dyn Files,
    variables: &[String],
) -> Vec<String> {
    let mut collector = AccessRequests {
        files,
        requests: Vec::new(),
    };
    if !variables.is_empty() {
        let names = variables.join(", ");
        collector.add(
            "the project",
            &format!("the values of the variables {names}"),
        );
    }
    for (name, node) in entries(tree.get("services")) {
        if selection.enabled.contains(name) {
            collector.check_service(name, node);
        }
    }
    for (name, node) in entries(tree.get("volumes")) {
        collector.check_volume(project, name, node);
    }
    for (name, node) in entries(tree.get("networks")) {
        if is_remote(node.get("external")) && is_true(node.get("external")) {
            let actual_name = text(node, "name");
            collector.add(
                &format!("network {name}"),
                &format!("the network {actual_name}, which is outside the project"),
            );
        }
    }
    for (section, kind) in [("secrets", "secret"), ("configs", "config")] {
        for (name, node) in entries(tree.get(section)) {
            if is_remote(node.get("environment")) {
                let variable = text(node, "environment");
                collector.add(
                    &format!("{kind} {name}"),
                    &format!("the value of the variable {variable}"),
                );
            }
        }
    }
    let omitted = collector.requests.len().saturating_sub(MAX_REQUESTS);
    collector.requests.truncate(MAX_REQUESTS);
    if omitted > 0 {
        collector
            .requests
            .push(format!("and {omitted} more requests"));
    }
    collector.requests
}

struct AccessRequests<'a> {
    files: &'a dyn Files,
    requests: Vec<String>,
}

/// Service keys that select a mode, each with the values that grant no host access.
const MODE_KEYS: [(&str, &[&str]); 7] = [
    ("network_mode", &["none", "bridge"]),
    ("pid", &["private"]),
    ("ipc", &["private", "none", "shareable"]),
    ("uts", &["private"]),
    ("cgroup", &["private"]),
    ("userns_mode", &["auto"]),
    ("cgroup_parent", &[]),
];
/// Service keys in which every list item is an access request.
const PRIVILEGE_LIST_KEYS: [&str; 4] = ["cap_add", "device_cgroup_rules", "gpus", "security_opt"];

impl AccessRequests<'_> {
    fn add(&mut self, subject: &str, request: &str) {
        self.requests.push(format!("{subject}: {request}"));
    }

    fn check_service(&mut self, name: &str, node: &Node) {
        let subject = format!("service {name}");
        for item in items(node.get("volumes")) {
            self.check_bind(&subject, item);
        }
        for key in ["privileged", "use_api_socket"] {
            if is_remote(node.get(key)) && is_true(node.get(key)) {
                self.add(&subject, &format!("full access to the host (`{key}`)"));
            }
        }
        for (key, safe_values) in MODE_KEYS {
            let value = text(node, key);
            let is_safe =
                value.is_empty() || value.starts_with("service:") || safe_values.contains(&value);
            if is_remote(node.get(key)) && !is_safe {
                self.add(&subject, &format!("`{key}: {value}`"));
            }
        }
        for key in PRIVILEGE_LIST_KEYS {
            for item in items(node.get(key)).filter(|item| is_remote(Some(item))) {
                let harmless = item
                    .text()
                    .is_some_and(|text| text.starts_with("no-new-privileges"));
                if !harmless {
                    let value = item.scalar().unwrap_or_else(|| "devices".into());
                    self.add(&subject, &format!("`{key}: {value}`"));
                }
            }
        }
        for item in items(node.get("devices")) {
            if is_remote(item.get("source").or(Some(item))) {
                let device = item.text().unwrap_or_else(|| text(item, "source"));
                self.add(&subject, &format!("the device {device}"));
            }
        }
        for item in items(node.get("volumes_from")).filter(|item| is_remote(Some(item))) {
            if let Some(other) = item.text().and_then(|text| text.strip_prefix("container:")) {
                self.add(&subject, &format!("the volumes of the container {other}"));
            }
        }
        if let Some(kind) = node.at(&["provider", "type"])
            && is_remote(Some(kind))
        {
            let program = kind.text().unwrap_or_default();
            self.add(
                &subject,
                &format!("runs a program on the host (`provider: {program}`)"),
            );
        }
        for key in ["pre_start", "post_start", "pre_stop"] {
            let privileged = |hook: &Node| {
                let flag = hook.get("privileged");
                is_remote(flag) && is_true(flag)
            };
            if items(node.get(key)).any(privileged) {
                self.add(
                    &subject,
                    &format!("full access to the host (`{key}`, privileged)"),
                );
            }
        }
        if let Some(build) = node.get("build") {
            self.check_build(&subject, build);
        }
    }

    fn check_bind(&mut self, subject: &str, item: &Node) {
        let source = item.get("source");
        let path = Path::new(text(item, "source"));
        let Some(origin) = source.and_then(|node| node.span.origin()) else {
            return;
        };
        if text(item, "type") != "bind" {
            return;
        }
        let resolved = resolve_symlinks(self.files, path);
        if origin.allows(&resolved) {
            return;
        }
        let access = if is_true(item.get("read_only")) {
            "read-only"
        } else {
            "read-write"
        };
        let target = text(item, "target");
        self.add(
            subject,
            &format!(
                "{} on the host, mounted {access} at {target}",
                resolved.display()
            ),
        );
    }

    fn check_build(&mut self, subject: &str, build: &Node) {
        if is_remote(build.get("privileged")) && is_true(build.get("privileged")) {
            self.add(subject, "full access to the host (`build.privileged`)");
        }
        if text(build, "network") == "host" && is_remote(build.get("network")) {
            self.add(subject, "`build.network: host`");
        }
        for item in items(build.get("entitlements")).filter(|item| is_remote(Some(item))) {
            let value = item.text().unwrap_or_default();
            self.add(subject, &format!("`build.entitlements: {value}`"));
        }
        for (id, node) in entries(build.get("ssh")) {
            if is_remote(Some(node)) {
                self.add(subject, &format!("your SSH keys (`build.ssh: {id}`)"));
            }
        }
    }

    fn check_volume(&mut self, project: &str, key: &str, node: &Node) {
        let subject = format!("volume {key}");
        let name = node.get("name");
        let default_name = format!("{project}_{key}");
        let external = is_remote(node.get("external")) && is_true(node.get("external"));
        let named = is_remote(name) && text(node, "name") != default_name;
        if external || named {
            let actual_name = text(node, "name");
            self.add(
                &subject,
                &format!("the volume {actual_name}, which may belong to another project"),
            );
        }
        let device = node.at(&["driver_opts", "device"]);
        if is_remote(device) {
            let device = device.and_then(Node::scalar).unwrap_or_default();
            self.add(&subject, &format!("`driver_opts.device: {device}`"));
        }
    }
}

fn is_remote(node: Option<&Node>) -> bool {
    node.is_some_and(|node| node.span.origin().is_some())
}

fn is_true(node: Option<&Node>) -> bool {
    node.is_some_and(|node| node.value == Value::Bool(true))
}

/// Returns the string under `key`, or an empty string.
fn text<'a>(node: &'a Node, key: &str) -> &'a str {
    node.get(key).and_then(Node::text).unwrap_or_default()
}

fn items(node: Option<&Node>) -> impl Iterator<Item = &Node> {
    node.and_then(Node::list).unwrap_or_default().iter()
}

fn entries(node: Option<&Node>) -> impl Iterator<Item = (&str, &Node)> {
    let map = node.and_then(Node::map);
    map.into_iter()
        .flat_map(Map::iter)
        .map(|(name, entry)| (name.as_str(), &entry.node))
}
