//! Finds attributes that orc ignores or does not support, and referenced files that are missing.
//!
//! Findings are collected at load time, while spans are available, and stored in the project: `config` still
//! prints a project that orc cannot run, while the planner rejects the affected service. This covers the
//! fields that `spec.rs` marks as `ignored` or `refused`, and attributes whose support depends on the value.

use std::path::Path;

use orc_host::container::isolation::UserNamespace;
use orc_host::network::cluster::OVERLAY;
use orc_host::network::{ENDPOINT_INTERFACE, options_of};

use crate::load::files::{Files, PathKind};
use crate::lower::has_log_driver;
use crate::model::{Finding, Severity, Subject};
use crate::provider::invocation::check_name;
use crate::spec::deploy::CLUSTER_ONLY;
use crate::spec::notation;
use crate::spec::root::ROOT;
use crate::spec::{Shape, Support, find};
use crate::yaml::node::{FieldPath, Map, Node, Value};

/// Returns all findings for a normalized tree.
pub(crate) fn findings(tree: &Node, files: &dyn Files) -> Vec<Finding> {
    let mut report = Report {
        subject: Subject::Project,
        findings: Vec::new(),
    };
    report.check_schema(tree, &ROOT, &FieldPath::ROOT);
    let services = tree.get("services").and_then(Node::map);
    for (name, entry) in services.into_iter().flat_map(Map::iter) {
        report.subject = Subject::Service(name.clone());
        let section = FieldPath::ROOT.key("services");
        check_service(&mut report, tree, &entry.node, &section.key(name), files);
    }
    report.subject = Subject::Project;
    check_networks(&mut report, tree);
    report.subject = Subject::Project;
    check_source_files(&mut report, tree, files);
    report.findings
}

struct Report {
    subject: Subject,
    findings: Vec<Finding>,
}

impl Report {
    fn add(&mut self, severity: Severity, node: &Node, field_path: &FieldPath<'_>, text: &str) {
        self.findings.push(Finding {
            subject: self.subject.clone(),
            text: match severity {
                Severity::Warning => field_path.message(&node.span, text),
                _ => field_path.message_with_excerpt(&node.span, text),
            },
            severity,
            standalone_only: false,
        });
    }

    /// Marks the last finding as applying only to a standalone host, not to a cluster.
    fn mark_standalone_only(&mut self) {
        if let Some(last) = self.findings.last_mut() {
            last.standalone_only = true;
        }
    }

    fn warn(&mut self, node: &Node, field_path: &FieldPath<'_>, text: &str) {
        self.add(Severity::Warning, node, field_path, text);
    }

    fn unsupported(&mut self, node: &Node, field_path: &FieldPath<'_>, text: &str) {
        self.add(Severity::Unsupported, node, field_path, text);
    }

    /// Walks the tree along the schema and reports ignored and unsupported fields.
    fn check_schema(&mut self, node: &Node, shape: &'static Shape, field_path: &FieldPath<'_>) {
        match shape {
            Shape::Object(fields) => {
                for (key, entry) in node.map().into_iter().flat_map(Map::iter) {
                    let Some(field) = find(fields, key) else {
                        continue;
                    };
                    let field_path = field_path.key(key);
                    match field.support {
                        Support::Supported => {
                            self.check_schema(&entry.node, &field.shape, &field_path);
                        }
                        _ if is_unset(&entry.node) => {}
                        Support::Ignored(reason) => {
                            self.warn(&entry.node, &field_path, &format!("ignored: {reason}"));
                            if reason == CLUSTER_ONLY {
                                self.mark_standalone_only();
                            }
                        }
                        Support::Rejected(reason) => {
                            self.unsupported(
                                &entry.node,
                                &field_path,
                                &format!("not supported: {reason}"),
                            );
                        }
                    }
                }
            }
            Shape::Named(shape) | Shape::Dict(shape) => {
                let section = field_path.to_string();
                for (key, entry) in node.map().into_iter().flat_map(Map::iter) {
                    match section.as_str() {
                        "services" => self.subject = Subject::Service(key.clone()),
                        "networks" => self.subject = Subject::Network(key.clone()),
                        "volumes" => self.subject = Subject::Volume(key.clone()),
                        _ => {}
                    }
                    self.check_schema(&entry.node, shape, &field_path.key(key));
                }
                if matches!(section.as_str(), "services" | "networks" | "volumes") {
                    self.subject = Subject::Project;
                }
            }
            Shape::List(shape) | Shape::Expand(_, shape) => {
                let items = node.list().unwrap_or_default();
                for (index, item) in items.iter().enumerate() {
                    self.check_schema(item, shape, &field_path.index(index));
                }
            }
            Shape::NullOr(shape) | Shape::Shorthand(_, shape) | Shape::Checked(shape, _) => {
                self.check_schema(node, shape, field_path);
            }
            _ => {}
        }
    }
}

/// Whether a value is `false`, null or empty, and so requests nothing.
fn is_unset(node: &Node) -> bool {
    match &node.value {
        Value::Null | Value::Bool(false) => true,
        Value::List(items) => items.is_empty(),
        Value::Map(map) => map.keys().all(|key| key.starts_with("x-")),
        _ => false,
    }
}

/// Reports the `build` options that are ignored or unsupported.
fn check_build(report: &mut Report, node: &Node, field_path: &FieldPath<'_>) {
    for key in ["provenance", "sbom"] {
        let requested = node.get(key).filter(|node| {
            !is_unset(node) && !matches!(node.text(), Some("" | "false" | "mode=min"))
        });
        if let Some(node) = requested {
            report.warn(
                node,
                &field_path.key(key),
                "ignored: orc does not generate attestations",
            );
        }
    }
    if let Some(isolation) = node.get("isolation")
        && !matches!(isolation.text(), Some("" | "default"))
    {
        report.unsupported(isolation, &field_path.key("isolation"), "not supported");
    }
    if let Some(privileged) = node.get("privileged")
        && privileged.value == Value::Bool(true)
    {
        report.warn(
            privileged,
            &field_path.key("privileged"),
            "only `RUN --security=insecure` steps run privileged",
        );
    }
}

fn check_service(
    report: &mut Report,
    tree: &Node,
    node: &Node,
    field_path: &FieldPath<'_>,
    files: &dyn Files,
) {
    let text = |key: &str| node.get(key).and_then(|node| Some((node, node.text()?)));
    if let Some(section) = node.get("build") {
        check_build(report, section, &field_path.key("build"));
    }
    for key in ["ipc", "pid", "uts"] {
        let Some((node, mode)) = text(key) else {
            continue;
        };
        let known = match key {
            "uts" => matches!(mode, "host" | "private") || is_shared_namespace(mode),
            "pid" => matches!(mode, "host" | "private") || is_shared_namespace(mode),
            _ => {
                matches!(mode, "host" | "private" | "shareable" | "none")
                    || is_shared_namespace(mode)
            }
        };
        if !known && !mode.is_empty() {
            report.unsupported(
                node,
                &field_path.key(key),
                &format!("not supported: `{mode}`"),
            );
        }
    }
    if let Some((node, _)) = text("isolation").filter(|(_, mode)| !matches!(*mode, "" | "default"))
    {
        let text = "not supported: only applies to Windows: remove it or set it to default";
        report.unsupported(node, &field_path.key("isolation"), text);
    }
    if let Some((node, _)) =
        text("userns_mode").filter(|(_, mode)| mode.parse::<UserNamespace>().is_err())
    {
        let text = "not supported: use host, auto or keep-id";
        report.unsupported(node, &field_path.key("userns_mode"), text);
    }
    if let Some(socket) = node.get("use_api_socket")
        && socket.value == Value::Bool(true)
    {
        report.warn(
            socket,
            &field_path.key("use_api_socket"),
            "the container gets full control of the host; registry credentials are not passed to it",
        );
    }
    check_provider(report, node, field_path);
    check_pull_policy(report, node, field_path);
    check_logging(report, node, field_path);
    check_security_opt(report, node, field_path);
    check_devices(report, node, field_path);
    check_deploy(report, node, field_path);
    check_ports(report, node, field_path);
    check_service_networks(report, node, field_path);
    check_mounts(report, node, field_path, files);
    check_hooks(report, node, field_path);
    check_secrets_and_configs(report, tree, node, field_path);
}

fn is_shared_namespace(mode: &str) -> bool {
    mode.starts_with("service:") || mode.starts_with("container:")
}

/// A provider program is looked up by its bare name.
fn check_provider(report: &mut Report, node: &Node, field_path: &FieldPath<'_>) {
    let Some(provider) = node.get("provider") else {
        return;
    };
    let program = provider.get("type").and_then(Node::text);
    if let Err(error) = check_name(program.unwrap_or_default()) {
        let field_path = field_path.key("provider");
        report.unsupported(provider, &field_path.key("type"), &error.to_string());
    }
}

fn check_pull_policy(report: &mut Report, node: &Node, field_path: &FieldPath<'_>) {
    let Some((policy, text)) = node
        .get("pull_policy")
        .and_then(|policy| Some((policy, policy.text()?)))
    else {
        return;
    };
    let field_path = field_path.key("pull_policy");
    let after = node.get("pull_refresh_after").and_then(Node::text);
    if let Err(error) = notation::pull_policy(text, after) {
        report.unsupported(policy, &field_path, &error.to_string());
    }
}

/// The engine checks the options when it creates the container.
fn check_logging(report: &mut Report, node: &Node, field_path: &FieldPath<'_>) {
    let field_path = field_path.key("logging");
    let driver = node.at(&["logging", "driver"]);
    let name = driver.and_then(Node::text).unwrap_or_default();
    if let Some(driver) = driver
        && !has_log_driver(name)
    {
        report.warn(
            driver,
            &field_path.key("driver"),
            &format!(
                "logging driver `{name}` is not supported: logs are written to orc's own log files"
            ),
        );
    }
}

fn check_security_opt(report: &mut Report, node: &Node, field_path: &FieldPath<'_>) {
    let field_path = field_path.key("security_opt");
    let items = node
        .get("security_opt")
        .and_then(Node::list)
        .unwrap_or_default();
    for (index, item) in items.iter().enumerate() {
        let option = item.text().unwrap_or_default().replacen(':', "=", 1);
        let field_path = field_path.index(index);
        match option.as_str() {
            "no-new-privileges"
            | "no-new-privileges=true"
            | "no-new-privileges=false"
            | "seccomp=unconfined" => {}
            // The file is read by `seccomp.rs`.
            option if option.starts_with("seccomp=") => {}
            option if option.starts_with("label=") || option.starts_with("apparmor=") => {}
            "systempaths=unconfined" => {}
            _ => report.unsupported(
                item,
                &field_path,
                "not supported: use no-new-privileges, seccomp=unconfined or seccomp=FILE",
            ),
        }
    }
}

fn check_devices(report: &mut Report, node: &Node, field_path: &FieldPath<'_>) {
    let field_path = field_path.key("devices");
    let items = node.get("devices").and_then(Node::list).unwrap_or_default();
    for (index, item) in items.iter().enumerate() {
        let source = item.get("source").and_then(Node::text).unwrap_or_default();
        if !source.starts_with('/') && !orc_notation::cdi::is_qualified_name(source) {
            report.unsupported(
                item,
                &field_path.index(index),
                "invalid device: use a path under /dev, or a CDI name such as vendor.com/class=name",
            );
        }
    }
}

fn check_deploy(report: &mut Report, node: &Node, field_path: &FieldPath<'_>) {
    let text = |key: &str| node.at(&["deploy", key]).and_then(Node::text);
    let field_path = field_path.key("deploy");
    if matches!(text("mode"), Some("global" | "global-job"))
        && let Some(replicas) = node.at(&["deploy", "replicas"])
    {
        report.warn(
            replicas,
            &field_path.key("replicas"),
            "ignored: a global `mode` runs one container per host",
        );
    }
    if let Some(mode) = node.at(&["deploy", "endpoint_mode"])
        && mode.text() != Some("dnsrr")
    {
        report.warn(
            mode,
            &field_path.key("endpoint_mode"),
            "ignored: service names resolve by DNS round-robin (dnsrr)",
        );
        report.mark_standalone_only();
    }
}

fn check_service_networks(report: &mut Report, node: &Node, field_path: &FieldPath<'_>) {
    let section = field_path.key("networks");
    let networks = node.get("networks").and_then(Node::map);
    for (name, entry) in networks.into_iter().flat_map(Map::iter) {
        check_driver_opts(
            report,
            &entry.node,
            &section.key(name),
            &[ENDPOINT_INTERFACE],
        );
    }
}

fn check_ports(report: &mut Report, node: &Node, field_path: &FieldPath<'_>) {
    let field_path = field_path.key("ports");
    let items = node.get("ports").and_then(Node::list).unwrap_or_default();
    for (index, item) in items.iter().enumerate() {
        if item.get("protocol").and_then(Node::text) == Some("sctp") {
            report.unsupported(
                item,
                &field_path.index(index),
                "not supported: sctp: use tcp or udp",
            );
        }
    }
    let network_mode = node.get("network_mode").and_then(Node::text);
    if let (Some(first), Some(mode @ ("host" | "none"))) = (items.first(), network_mode) {
        report.warn(
            first,
            &field_path,
            &format!("ignored: ports are not published with `network_mode: {mode}`"),
        );
    }
}

fn check_mounts(report: &mut Report, node: &Node, field_path: &FieldPath<'_>, files: &dyn Files) {
    let field_path = field_path.key("volumes");
    let items = node.get("volumes").and_then(Node::list).unwrap_or_default();
    for (index, item) in items.iter().enumerate() {
        let field_path = field_path.index(index);
        let kind = item.get("type").and_then(Node::text).unwrap_or_default();
        let target = item.get("target").and_then(Node::text).unwrap_or_default();
        if !target.starts_with('/') {
            report.unsupported(
                item,
                &field_path,
                &format!("mount target `{target}` must be an absolute path"),
            );
        }
        match kind {
            "bind" if item.get("source").is_none() => {
                report.unsupported(
                    item,
                    &field_path,
                    "the `source` of a bind mount is empty: set a path",
                );
            }
            "bind" => check_bind_source(report, item, &field_path, files),
            "image"
                if item
                    .get("source")
                    .and_then(Node::text)
                    .unwrap_or_default()
                    .is_empty() =>
            {
                report.unsupported(
                    item,
                    &field_path,
                    "an image mount requires an image in `source`",
                );
            }
            "cluster" => report.unsupported(
                item,
                &field_path,
                "not supported: volumes of type `cluster`: use type volume",
            ),
            "npipe" => report.unsupported(
                item,
                &field_path,
                "not supported: named pipes only exist on Windows: use type bind",
            ),
            _ => {}
        }
    }
}

/// These hooks run in an existing container, so they have no default command.
fn check_hooks(report: &mut Report, node: &Node, field_path: &FieldPath<'_>) {
    for key in ["post_start", "pre_stop"] {
        let field_path = field_path.key(key);
        let items = node.get(key).and_then(Node::list).unwrap_or_default();
        for (index, item) in items.iter().enumerate() {
            let command = item.get("command").and_then(Node::list);
            if command.is_none_or(<[_]>::is_empty) {
                report.unsupported(item, &field_path.index(index), "missing property 'command'");
            }
        }
    }
}

/// A missing source is created as a directory, unless it looks like a file name.
fn check_bind_source(
    report: &mut Report,
    item: &Node,
    field_path: &FieldPath<'_>,
    files: &dyn Files,
) {
    let source = item.get("source").and_then(Node::text).unwrap_or_default();
    let path = Path::new(source);
    // The engine mounts its own socket if the host has no Docker socket.
    let is_api_socket = ["/var/run/docker.sock", "/run/docker.sock"]
        .map(Path::new)
        .contains(&path);
    if is_api_socket || files.stat(path) != PathKind::Missing {
        return;
    }
    let may_create = item
        .at(&["bind", "create_host_path"])
        .map(|node| &node.value)
        != Some(&Value::Bool(false));
    let (severity, reason) = match (may_create, looks_like_file(path)) {
        (true, false) => return,
        (false, _) => (
            Severity::Missing,
            "create it or remove `create_host_path: false`",
        ),
        (true, true) => (
            Severity::MissingAtStart,
            "it looks like a file name, so no directory is created: create it first",
        ),
    };
    report.add(
        severity,
        item,
        field_path,
        &format!("bind source path does not exist: {source}: {reason}"),
    );
    report.mark_standalone_only();
}

/// Extensions that files have and directories do not, unlike `example.com` or `conf.d`.
const FILE_EXTENSIONS: &str = "cer cfg cnf conf config crt csv db env hcl htm html ico ini jar jpg js \
    json key log lua pem php pl png properties pub py rb sh sock sql sqlite sqlite3 svg template toml ts txt \
    xml yaml yml";

pub(crate) fn looks_like_file(path: &Path) -> bool {
    path.extension().is_some_and(|extension| {
        let mut known = FILE_EXTENSIONS.split_whitespace();
        known.any(|known| extension.eq_ignore_ascii_case(known))
    })
}

/// Checks the source and options of each secret and config that a service uses.
fn check_secrets_and_configs(
    report: &mut Report,
    tree: &Node,
    node: &Node,
    field_path: &FieldPath<'_>,
) {
    for section in ["secrets", "configs"] {
        let field_path = field_path.key(section);
        let items = node.get(section).and_then(Node::list).unwrap_or_default();
        for (index, item) in items.iter().enumerate() {
            let field_path = field_path.index(index);
            let name = item.get("source").and_then(Node::text).unwrap_or_default();
            let Some(source) = tree.at(&[section, name]) else {
                continue;
            };
            let external =
                source.get("external").map(|node| &node.value) == Some(&Value::Bool(true));
            let kind = section.trim_end_matches('s');
            let hint = "use file, environment or content";
            // The message starts with docker compose's wording.
            if external {
                let actual_name = source.get("name").and_then(Node::text).unwrap_or(name);
                let text = format!(
                    "unsupported external {kind} {actual_name}: a standalone host does not store {section}: {hint}"
                );
                report.unsupported(item, &field_path, &text);
                report.mark_standalone_only();
            } else if let Some(driver) = source.get("driver") {
                let text = format!("not supported: drivers for {section}: {hint}");
                report.unsupported(
                    driver,
                    &FieldPath::ROOT.key(section).key(name).key("driver"),
                    &text,
                );
            }
            if let Some(driver) = source.get("template_driver") {
                report.unsupported(driver, &field_path, "not supported: template drivers");
                report.mark_standalone_only();
            }
        }
    }
}

fn check_source_files(report: &mut Report, tree: &Node, files: &dyn Files) {
    let services = tree.get("services").and_then(Node::map);
    for (service, entry) in services.into_iter().flat_map(Map::iter) {
        report.subject = Subject::Service(service.clone());
        for section in ["secrets", "configs"] {
            let references = entry.node.get(section).and_then(Node::list);
            for item in references.unwrap_or_default() {
                let name = item.get("source").and_then(Node::text).unwrap_or_default();
                let Some(file) = tree.at(&[section, name, "file"]) else {
                    continue;
                };
                let external = tree.at(&[section, name, "external"]);
                if external.is_some_and(|node| node.value == Value::Bool(true)) {
                    continue;
                }
                let path = file.text().unwrap_or_default();
                // A directory can be bound, but not copied with another owner or mode.
                let is_copied = ["uid", "gid", "mode"]
                    .iter()
                    .any(|key| item.get(key).is_some());
                let problem = match files.stat(Path::new(path)) {
                    PathKind::Directory if is_copied => {
                        format!("{path} is a directory: specify a file")
                    }
                    PathKind::File | PathKind::Directory => continue,
                    PathKind::Missing => format!("file {path} does not exist"),
                };
                let section = FieldPath::ROOT.key(section);
                let field_path = section.key(name);
                report.add(Severity::Missing, file, &field_path.key("file"), &problem);
            }
        }
    }
    report.subject = Subject::Project;
}

fn check_networks(report: &mut Report, tree: &Node) {
    let section = FieldPath::ROOT.key("networks");
    for (name, entry) in tree
        .get("networks")
        .and_then(Node::map)
        .into_iter()
        .flat_map(Map::iter)
    {
        report.subject = Subject::Network(name.clone());
        let field_path = section.key(name);
        let node = &entry.node;
        if node.get("external").map(|node| &node.value) == Some(&Value::Bool(true)) {
            check_external_network(report, node, &field_path);
            continue;
        }
        let driver = node.get("driver").filter(|driver| {
            !matches!(
                driver.text(),
                Some("" | "default" | "bridge" | "macvlan" | "ipvlan")
            )
        });
        let is_attachable = node
            .get("attachable")
            .is_some_and(|flag| flag.value == Value::Bool(true));
        if let Some(driver) = driver {
            if driver.text() != Some(OVERLAY) {
                let text = "not supported: use the `bridge`, `macvlan` or `ipvlan` driver";
                report.unsupported(driver, &field_path.key("driver"), text);
            } else if !is_attachable {
                let text = "not supported: use the `bridge` driver, `attachable: true` or `orc stack deploy`";
                report.unsupported(driver, &field_path.key("driver"), text);
                report.mark_standalone_only();
            }
        }
        let driver = node.get("driver").and_then(Node::text).unwrap_or_default();
        check_driver_opts(report, node, &field_path, options_of(driver));
        if let Some(flag) = node
            .get("enable_ipv4")
            .filter(|flag| flag.value == Value::Bool(false))
        {
            report.unsupported(
                flag,
                &field_path.key("enable_ipv4"),
                "not supported: networks without IPv4",
            );
        }
        let ipam = field_path.key("ipam");
        let driver = node
            .at(&["ipam", "driver"])
            .filter(|driver| !matches!(driver.text(), Some("" | "default")));
        if let Some(driver) = driver {
            report.unsupported(driver, &ipam.key("driver"), "not supported: use `default`");
            report.mark_standalone_only();
        }
        check_ipam_pools(report, node, &ipam.key("config"));
    }
}

/// A network supports only one subnet per address family.
fn check_ipam_pools(report: &mut Report, node: &Node, field_path: &FieldPath<'_>) {
    let pools = node
        .at(&["ipam", "config"])
        .and_then(Node::list)
        .unwrap_or_default();
    let is_ipv6 = |pool: &Node| {
        let subnet = pool.get("subnet").and_then(Node::text);
        subnet.is_some_and(|subnet| subnet.contains(':'))
    };
    for (index, pool) in pools.iter().enumerate() {
        let family = is_ipv6(pool);
        if pools[..index].iter().any(|other| is_ipv6(other) == family) {
            report.unsupported(
                pool,
                &field_path.index(index),
                "not supported: a network can have only one IPv4 and one IPv6 subnet",
            );
            report.mark_standalone_only();
        }
    }
}

/// Warns about driver options that are not in `known`.
fn check_driver_opts(report: &mut Report, node: &Node, field_path: &FieldPath<'_>, known: &[&str]) {
    let field_path = field_path.key("driver_opts");
    let options = node.get("driver_opts").and_then(Node::map);
    for (option, entry) in options.into_iter().flat_map(Map::iter) {
        if !known.contains(&option.as_str()) && option != orc_host::network::OUTBOUND_OPTION {
            report.warn(
                &entry.node,
                &field_path.key(option),
                "ignored: unknown driver option",
            );
        }
    }
}

/// An external network is not managed by the project, so its other attributes are ignored.
fn check_external_network(report: &mut Report, node: &Node, field_path: &FieldPath<'_>) {
    for (key, entry) in node.map().into_iter().flat_map(Map::iter) {
        if !matches!(key.as_str(), "name" | "external") && !key.starts_with("x-") {
            report.warn(
                &entry.node,
                &field_path.key(key),
                "ignored: the network is external",
            );
        }
    }
}
