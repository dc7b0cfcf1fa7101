//! Which fields of an app are refused, and which are accepted with a warning.

use crate::app::App;
use crate::input::{Invalid, OtherFields};

const WITHOUT_EFFECT: &str = "acceptedResourceRoles backoffFactor backoffSeconds executorResources killSelection maxLaunchDelaySeconds role taskRateLimit unreachableStrategy";
/// These would be ambiguous in a URL.
const RESERVED_NAMES: [&str; 3] = ["restart", "tasks", "versions"];
/// Those of Mesos-DNS and DC/OS.
const DOMAINS: [&str; 3] = [".mesos", ".thisdcos.directory", ".dcos.directory"];

/// For each object of the app: its path, its uninterpreted fields, those that are accepted with a warning,
/// and those that are harmless.
fn other_fields(app: &App) -> Vec<(String, &OtherFields, &str, &str)> {
    let container = &app.container;
    let mut all = vec![
        (String::new(), &app.other, WITHOUT_EFFECT, ""),
        ("container.".into(), &container.other, "", "type"),
        ("container.docker.".into(), &container.docker.other, "", ""),
    ];
    for (index, item) in container.volumes.iter().enumerate() {
        all.push((format!("container.volumes[{index}]."), &item.other, "", ""));
    }
    for (index, item) in container.port_mappings.iter().flatten().enumerate() {
        let path = format!("container.portMappings[{index}].");
        all.push((path, &item.other, "networkNames", "labels"));
    }
    for (index, item) in app.port_definitions.iter().flatten().enumerate() {
        let path = format!("portDefinitions[{index}].");
        all.push((path, &item.other, "", "labels"));
    }
    for (index, item) in app.networks.iter().enumerate() {
        let path = format!("networks[{index}].");
        all.push((path, &item.other, "name labels", ""));
    }
    for (index, item) in app.health_checks.iter().enumerate() {
        let path = format!("healthChecks[{index}].");
        all.push((path, &item.other, "ignoreHttp1xx ipProtocol", ""));
    }
    for (index, item) in app.readiness_checks.iter().enumerate() {
        let path = format!("readinessChecks[{index}].");
        all.push((path, &item.other, "preserveLastResponse", "name"));
    }
    all
}

pub(crate) fn errors(app: &App) -> Vec<Invalid> {
    let mut errors = Vec::new();
    for (path, other, ignored, harmless) in other_fields(app) {
        errors.extend(other.errors(&path, &format!("{ignored} {harmless}")));
    }
    let mut require = |condition: bool, field: &str, message: &str| {
        if !condition {
            errors.push(Invalid::new(field, message));
        }
    };
    let name = app.id.last_segment();
    require(
        name.is_some_and(|name| !RESERVED_NAMES.contains(&name)),
        "id",
        "must end in a name other than restart, tasks and versions",
    );
    require(
        !app.container.docker.image.is_empty(),
        "container.docker.image",
        "apps without an image are not supported",
    );
    require(
        app.cmd.is_none() || app.args.is_empty(),
        "args",
        "cannot be combined with cmd",
    );
    require(
        app.health_checks.len() <= 1,
        "healthChecks",
        "only one health check is supported",
    );
    require(
        app.readiness_checks.len() <= 1,
        "readinessChecks",
        "only one readiness check is supported",
    );
    for (field, amount) in [
        ("instances", f64::from(app.instances)),
        ("cpus", app.cpus),
        ("mem", app.mem),
        ("disk", app.disk),
    ] {
        require(amount >= 0.0, field, "must not be negative");
    }
    let strategy = &app.upgrade_strategy;
    let capacities = [
        strategy.minimum_health_capacity,
        strategy.maximum_over_capacity,
    ];
    require(
        capacities.iter().all(|value| (0.0..=1.0).contains(value)),
        "upgradeStrategy",
        "the capacities must be between 0 and 1",
    );
    for (name, value) in &app.env {
        require(
            value.is_string(),
            &format!("env.{name}"),
            "only strings are supported",
        );
    }
    errors
}

/// They never quote a value, which may be a secret.
pub(crate) fn warnings(app: &App) -> Vec<Invalid> {
    let mut warnings = Vec::from_iter(app.dropped.iter().map(Invalid::without_effect));
    for (path, other, _, harmless) in other_fields(app) {
        warnings.extend(other.warnings(&path, harmless));
        let labels = other.0.get("labels").and_then(|labels| labels.as_object());
        for (name, _) in labels.into_iter().flatten() {
            if name.to_ascii_uppercase().starts_with("VIP") {
                let message = format!(
                    "virtual IPs are not supported: connect to the name {} and the task's own port",
                    app.id.object_name()
                );
                warnings.push(Invalid::new(format!("{path}labels.{name}"), message));
            }
        }
    }
    if app.networks.len() > 1 {
        warnings.push(Invalid::new("networks", "only the first one is used"));
    }
    let mut texts = Vec::from_iter(app.cmd.as_deref().map(|cmd| ("cmd".to_owned(), cmd)));
    for (index, argument) in app.args.iter().enumerate() {
        texts.push((format!("args[{index}]"), argument.as_str()));
    }
    for (name, value) in &app.env {
        texts.push((format!("env.{name}"), value.as_str().unwrap_or_default()));
    }
    for (field, text) in texts {
        if let Some(domain) = unserved_domain(text) {
            let message = format!(
                "names in {domain} do not resolve: the DNS name of an app /shop/web is shop-web"
            );
            warnings.push(Invalid::new(field, message));
        }
    }
    for name in app.labels.keys() {
        if name.starts_with("HAPROXY_") {
            let message = "Marathon-LB is not supported: create a route";
            warnings.push(Invalid::new(format!("labels.{name}"), message));
        } else if name == "MARATHON_SINGLE_INSTANCE_APP" || name.starts_with("DCOS_SERVICE_") {
            warnings.push(Invalid::without_effect(format!("labels.{name}")));
        }
    }
    warnings
}

fn unserved_domain(text: &str) -> Option<&'static str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c))
        .map(|word| word.trim_end_matches('.'))
        .find_map(|word| DOMAINS.into_iter().find(|domain| word.ends_with(*domain)))
}
