//! Validates orc's own extension keys, `x-orc-*`, while their positions are known.

use std::collections::BTreeSet;
use std::fmt::Display;

use orc_base::schedule::Schedule;
use orc_base::{Result, spelling};
use orc_host::ingress::settings::RouteSettings;
use orc_host::swarm::autoscale::{self, Autoscale};

use crate::load::diagnostics::Diagnostics;
use crate::model::outdated::{OUTDATED, OutdatedSettings};
use crate::model::protection::{self, BACKUP, BackupHooks, BackupSettings, STANDBY, STORAGE};
use crate::model::schedule::ScheduleSettings;
use crate::output::render::json;
use crate::spec::extensions as table;
use crate::yaml::node::{Entry, FieldPath, Map, Node, Span};

const AUTOSCALE: &str = "x-orc-autoscale";
const CONCURRENT: &str = "x-orc-concurrent";
pub(crate) const ENVIRONMENTS: &str = "x-orc-environments";
const IDENTITY: &str = "x-orc-identity";
const LINT: &str = "x-orc-lint";
const ROUTE: &str = "x-orc-route";
const SCHEDULE: &str = "x-orc-schedule";
const SHARED: &str = "x-orc-shared";
/// On a secret or config. The user sets `false` to pass the file on as it is. The loader sets `true`, so that a
/// rollback which cannot read the file does not mount the server's encrypted copy.
pub(crate) const SOPS: &str = "x-orc-sops";
/// Only a response has them, so a route that expects them in the request matches nothing.
const RESPONSE_HEADERS: [&str; 9] = [
    "access-control-allow-origin",
    "content-security-policy",
    "permissions-policy",
    "referrer-policy",
    "set-cookie",
    "strict-transport-security",
    "x-content-type-options",
    "x-frame-options",
    "x-robots-tag",
];

fn check_shared_paths(value: &serde_json::Value) -> Result<()> {
    let is_absolute =
        |item: &serde_json::Value| item.as_str().is_some_and(|path| path.starts_with('/'));
    if value
        .as_array()
        .is_some_and(|items| items.iter().all(is_absolute))
    {
        return Ok(());
    }
    Err(orc_base::Error::invalid(
        "expected a list of absolute paths, such as [/mnt/nfs]",
    ))
}

pub(crate) fn suggestion(word: &str, known: &[&str]) -> String {
    match spelling::nearest(word, known.iter().copied()) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("use one of {}", known.join(", ")),
    }
}

/// Checks the values in the `enabled` services of an interpolated and normalized tree.
pub(crate) fn check(
    tree: &Node,
    enabled: &BTreeSet<String>,
    was_deployed: bool,
    errors: &mut Diagnostics,
    warnings: &mut BTreeSet<String>,
) -> Result<()> {
    let mut checker = Checker {
        tree,
        was_deployed,
        errors,
        warnings,
    };
    checker.check_lint(tree, &FieldPath::ROOT)?;
    checker.check_value(tree, &FieldPath::ROOT, BACKUP, BackupSettings::parse)?;
    checker.check_value(tree, &FieldPath::ROOT, OUTDATED, OutdatedSettings::parse)?;
    for (name, entry) in entries(tree.get("volumes")) {
        checker.check_volume(&entry.node, &FieldPath::ROOT.key("volumes").key(name))?;
    }
    let section = FieldPath::ROOT.key("services");
    for name in enabled {
        if let Some(service) = tree.at(&["services", name]) {
            checker.check_service(service, &section.key(name))?;
        }
    }
    Ok(())
}

struct Checker<'a> {
    tree: &'a Node,
    was_deployed: bool,
    errors: &'a mut Diagnostics,
    warnings: &'a mut BTreeSet<String>,
}

/// A key without a value counts as absent.
fn value<'a>(node: &'a Node, path: &[&str]) -> Option<&'a Node> {
    node.at(path).filter(|node| !node.is_null())
}

fn entries(node: Option<&Node>) -> impl Iterator<Item = (&String, &Entry)> {
    node.and_then(Node::map).into_iter().flat_map(Map::iter)
}

impl Checker<'_> {
    fn check_service(&mut self, service: &Node, field_path: &FieldPath<'_>) -> Result<()> {
        self.check_lint(service, field_path)?;
        self.check_value(service, field_path, BACKUP, BackupHooks::parse)?;
        self.check_value(service, field_path, SHARED, check_shared_paths)?;
        self.check_concurrent(service, &field_path.key(CONCURRENT))?;
        if let Some(node) = value(service, &[ROUTE]) {
            let field_path = field_path.key(ROUTE);
            match node.list() {
                Some(routes) => {
                    for (index, route) in routes.iter().enumerate() {
                        self.check_route(route, &field_path.index(index))?;
                    }
                }
                None => self.check_route(node, &field_path)?,
            }
        }
        if let Some(node) = value(service, &[IDENTITY])
            && let Err(error) = orc_identity::Settings::from_json(&json(node))
        {
            self.error(node, &field_path.key(IDENTITY), error)?;
        }
        if let Some(node) = value(service, &[AUTOSCALE]) {
            self.check_autoscale(node, &field_path.key(AUTOSCALE))?;
        }
        if let Some(node) = value(service, &[SCHEDULE]) {
            self.check_schedule(node, &field_path.key(SCHEDULE))?;
            self.check_schedule_conflicts(service, field_path)?;
        }
        for (name, entry) in entries(service.get("depends_on")) {
            if value(self.tree, &["services", name, SCHEDULE]).is_some() {
                let text = format!("cannot depend on {name}, which runs only on its schedule");
                self.errors
                    .report(&field_path.key("depends_on"), &entry.key, text)?;
            }
        }
        Ok(())
    }

    fn check_volume(&mut self, volume: &Node, field_path: &FieldPath<'_>) -> Result<()> {
        self.check_value(volume, field_path, BACKUP, protection::is_backed_up)?;
        self.check_value(volume, field_path, STANDBY, protection::standby)?;
        let text = |key| volume.get(key).and_then(Node::text);
        self.check_value(volume, field_path, STORAGE, protection::storage)?;
        let is_plain = entries(volume.get("driver_opts")).next().is_none()
            && text("driver").is_none_or(|driver| driver == "local")
            && text("name").is_none_or(|name| !name.contains("{{"));
        if let Some(node) = value(volume, &[STANDBY])
            && (!is_plain || value(volume, &[STORAGE]).is_some())
        {
            self.error(
                node,
                &field_path.key(STANDBY),
                "needs a local volume with a fixed name and without `driver_opts`",
            )?;
        }
        if let Some(node) = value(volume, &[STORAGE])
            && !is_plain
        {
            self.error(
                node,
                &field_path.key(STORAGE),
                "needs a volume with a fixed name and without `driver` or `driver_opts`",
            )?;
        }
        Ok(())
    }

    fn check_value<T>(
        &mut self,
        parent: &Node,
        field_path: &FieldPath<'_>,
        key: &str,
        parse: fn(&serde_json::Value) -> Result<T>,
    ) -> Result<()> {
        match value(parent, &[key]).map(|node| (node, parse(&json(node)))) {
            Some((node, Err(error))) => self.error(node, &field_path.key(key), error),
            _ => Ok(()),
        }
    }

    /// Reports unknown keys. Returns true if there are none.
    fn check_keys(
        &mut self,
        node: Option<&Node>,
        field_path: &FieldPath<'_>,
        known: &[&str],
    ) -> Result<bool> {
        let mut is_valid = true;
        for (key, entry) in entries(node).filter(|(key, _)| !known.contains(&key.as_str())) {
            let text = format!(
                "additional properties '{key}' not allowed: {}",
                suggestion(key, known)
            );
            self.errors.report(field_path, &entry.key, text)?;
            is_valid = false;
        }
        Ok(is_valid)
    }

    /// Reports an error at the value whose path it starts with, or else at `node`.
    fn error(
        &mut self,
        node: &Node,
        field_path: &FieldPath<'_>,
        error: impl Display,
    ) -> Result<()> {
        let text = error.to_string();
        let path: Vec<&str> = text
            .split(':')
            .take(1)
            .flat_map(|path| path.split('.'))
            .collect();
        self.errors
            .report(field_path, &node.at(&path).unwrap_or(node).span, &text)
    }

    fn warn(&mut self, field_path: &FieldPath<'_>, span: &Span, text: impl Display) {
        self.warnings.insert(field_path.message(span, text));
    }

    /// Checks only the keys. `compose lint` checks the rule names.
    fn check_lint(&mut self, parent: &Node, field_path: &FieldPath<'_>) -> Result<()> {
        if !self.was_deployed {
            self.check_keys(parent.get(LINT), &field_path.key(LINT), &["ignore"])?;
        }
        Ok(())
    }

    /// A path need not be among the service's `volumes`, since the image can declare a volume too.
    fn check_concurrent(&mut self, service: &Node, field_path: &FieldPath<'_>) -> Result<()> {
        const EXPECTED: &str = "expected a list of paths in the container, such as [/uploads]";
        let Some(node) = value(service, &[CONCURRENT]) else {
            return Ok(());
        };
        let Some(items) = node.list() else {
            return self.error(node, field_path, EXPECTED);
        };
        let mounts = service.get("volumes").and_then(Node::list);
        for item in items {
            let path = item.text().unwrap_or_default();
            let mount_with = |key| {
                let mut mounts = mounts.into_iter().flatten();
                mounts.find(|mount| mount.get(key).and_then(Node::text) == Some(path))
            };
            let target = mount_with("source").and_then(|mount| mount.get("target")?.text());
            if let Some(target) = target.filter(|_| mount_with("target").is_none()) {
                let text = format!("`{path}` is the source of a mount: did you mean `{target}`?");
                self.errors.report(field_path, &item.span, text)?;
            } else if !path.starts_with('/') {
                self.errors.report(field_path, &item.span, EXPECTED)?;
            }
        }
        Ok(())
    }

    fn check_route(&mut self, node: &Node, field_path: &FieldPath<'_>) -> Result<()> {
        let mut is_valid = self.check_keys(Some(node), field_path, &table::ROUTE.names())?;
        for key in table::ROUTE
            .keys()
            .iter()
            .filter(|key| !key.kind.keys().is_empty())
        {
            is_valid &= self.check_keys(
                node.get(key.name),
                &field_path.key(key.name),
                &key.kind.names(),
            )?;
        }
        for (name, entry) in entries(node.get("headers")) {
            if RESPONSE_HEADERS.contains(&name.to_ascii_lowercase().as_str()) {
                let text = format!(
                    "only requests that have `{name}` match this route: did you mean `response_headers`?"
                );
                self.warn(&field_path.key("headers"), &entry.key, text);
            }
        }
        let routes = match RouteSettings::parse_all(&vec![json(node)].into()) {
            Ok(routes) => routes,
            Err(error) if is_valid => return self.error(node, field_path, error),
            Err(_) => return Ok(()),
        };
        for route in &routes {
            for name in route.services() {
                self.check_reference(node, field_path, "service", name)?;
            }
            for (_, name, _) in route.secrets() {
                self.check_reference(node, field_path, "secret", name)?;
            }
        }
        Ok(())
    }

    fn check_reference(
        &mut self,
        node: &Node,
        field_path: &FieldPath<'_>,
        kind: &str,
        name: &str,
    ) -> Result<()> {
        let known: Vec<&str> = entries(self.tree.get(&format!("{kind}s")))
            .map(|(key, _)| key.as_str())
            .collect();
        if known.contains(&name) {
            return Ok(());
        }
        let hint = spelling::nearest(name, known).map(|near| format!(": did you mean `{near}`?"));
        self.error(
            node,
            field_path,
            format!("no such {kind}: {name}{}", hint.unwrap_or_default()),
        )
    }

    fn check_autoscale(&mut self, node: &Node, field_path: &FieldPath<'_>) -> Result<()> {
        if node.map().is_none() {
            return self.error(node, field_path, "must be a mapping, such as {max: 5}");
        }
        let labels = entries(Some(node)).map(|(key, entry)| {
            (
                format!("{}{key}", autoscale::LABEL_PREFIX),
                entry.node.scalar().unwrap_or_default(),
            )
        });
        if self.check_keys(Some(node), field_path, &autoscale::KEYS)?
            && let Err(error) =
                Autoscale::from_labels(&std::collections::BTreeMap::from_iter(labels))
        {
            return self.error(node, field_path, error);
        }
        Ok(())
    }

    fn check_schedule(&mut self, node: &Node, field_path: &FieldPath<'_>) -> Result<()> {
        if !self.check_keys(Some(node), field_path, &table::SCHEDULE.names())? {
            return Ok(());
        }
        let Ok(settings) = serde_json::from_value::<ScheduleSettings>(json(node)) else {
            return self.error(
                node,
                field_path,
                r#"expected "0 3 * * *", or {cron: "0 3 * * *", timezone: Europe/Berlin}"#,
            );
        };
        if let Err(error) = Schedule::parse("@daily", node.get("timezone").and_then(Node::text)) {
            return self.error(
                node,
                field_path,
                format!("timezone: {error}: use a name such as Europe/Berlin"),
            );
        }
        if let Err(error) = settings.label().parse::<Schedule>() {
            return self.error(
                node,
                field_path,
                format!(
                    "cron: {error}: use MINUTE HOUR DAY MONTH WEEKDAY, `@daily` or `@every 10m`"
                ),
            );
        }
        Ok(())
    }

    /// Reports attributes that conflict with a schedule because they need a running container, or a client at
    /// each start.
    fn check_schedule_conflicts(
        &mut self,
        service: &Node,
        field_path: &FieldPath<'_>,
    ) -> Result<()> {
        let conflict = format!("cannot be combined with {SCHEDULE}");
        for key in [ROUTE, AUTOSCALE, "provider", "pre_start", "post_start"] {
            if let Some(node) =
                value(service, &[key]).filter(|node| !matches!(node.list(), Some([])))
            {
                self.error(node, &field_path.key(key), &conflict)?;
            }
        }
        if let Some(mode) = service.at(&["deploy", "mode"])
            && matches!(mode.text(), Some("global" | "global-job"))
        {
            self.error(mode, &field_path.key("deploy.mode"), &conflict)?;
        }
        if let Some(policy) = service.get("restart")
            && matches!(policy.text(), Some("always" | "unless-stopped"))
        {
            self.warn(
                &field_path.key("restart"),
                &policy.span,
                "ignored: a scheduled service can only restart `on-failure`",
            );
        }
        Ok(())
    }
}
