//! Converts an app to a Deployment and its Services, laid out like those of a Swarm service. Performs no I/O.

use k8s_openapi::api::apps::v1::{DeploymentSpec, DeploymentStrategy, RollingUpdateDeployment};
use k8s_openapi::api::core::v1::{PodTemplateSpec, Probe, ServiceSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use orc_kube::Object;
use orc_swarm::lower::ports::published_service_name;
use serde_json::{Value, json};

use crate::app::{App, HealthCheck, ReadinessCheck};
use crate::container::{self, CheckTiming, NEVER_FAILS, PodBuilder, VolumeMode};
use crate::id::PathId;
use crate::input::{Invalid, ensure};
use crate::limits::{Budget, MAX_APP_BYTES, MAX_CONSTRAINTS, MAX_DEPENDENCIES, at_most};
use crate::ports::{self, Port};
use crate::{constraints, support};

/// A label with the hash of the app's ID, and the Deployment's annotation with its definition. The selector is
/// immutable, so an app cannot replace another workload that has the same name.
pub const APP: &str = "orc.dev/marathon-app";
/// On a pod: the version that last changed the tasks.
pub const VERSION: &str = "orc.dev/marathon-version";

/// A converted app.
#[derive(Debug)]
pub struct Lowered {
    /// The Deployment is the first.
    pub objects: Vec<Object>,
    /// The Services that only other versions of the app have.
    pub obsolete_services: Vec<String>,
    pub warnings: Vec<Invalid>,
}

/// Validates and converts an app. Fails with all its errors.
pub fn lower(app: &App, namespace: &str, budget: &mut Budget) -> Result<Lowered, Vec<Invalid>> {
    let definition = bounded_definition(app, budget).map_err(|error| vec![error])?;
    let (name, ports) = (app.id.object_name(), ports::ports(app));
    let selector = LabelSelector {
        match_labels: Some([(APP.into(), app.id.hash())].into()),
        match_expressions: None,
    };
    let (pod, mut warnings) = pod_builder(app, &ports, &selector, budget)?.build();
    warnings.extend(support::warnings(app));
    let labels = selector.match_labels.clone();
    let object = |api: &str, kind: &str, name: &str, spec: Value| {
        let mut object = Object::new(api, kind, namespace, name);
        object.set(&["metadata", "labels", APP], app.id.hash());
        object.set(&["spec"], spec);
        object
    };
    let spec = DeploymentSpec {
        replicas: Some(app.instances),
        strategy: Some(strategy(app)),
        template: PodTemplateSpec {
            metadata: Some(ObjectMeta {
                labels: labels.clone(),
                ..Default::default()
            }),
            spec: Some(pod),
        },
        selector,
        ..Default::default()
    };
    let headless = ServiceSpec {
        cluster_ip: Some("None".into()),
        selector: labels.clone(),
        ..Default::default()
    };
    let mut objects = vec![
        object("apps/v1", "Deployment", &name, json!(spec)),
        object("v1", "Service", &name, json!(headless)),
    ];
    objects[0].set(&["metadata", "annotations", APP], definition);
    let published = ports::node_ports(&ports);
    // Up to 0.4.0, this Service opened the service ports. An update of it would keep their numbers.
    let former = published_service_name(&name);
    let host_ports = format!("{}hostports", former.trim_end_matches("published"));
    let mut obsolete_services = vec![former];
    if published.is_empty() {
        obsolete_services.push(host_ports);
    } else {
        let spec = ServiceSpec {
            type_: Some("NodePort".into()),
            selector: labels,
            ports: Some(published),
            ..Default::default()
        };
        objects.push(object("v1", "Service", &host_ports, json!(spec)));
    }
    for object in &objects {
        for part in ["metadata", "spec"] {
            budget
                .spend_on(object.get(&[part]))
                .map_err(|error| vec![error])?;
        }
    }
    Ok(Lowered {
        objects,
        obsolete_services,
        warnings,
    })
}

/// The app in JSON, if it is within the limits.
fn bounded_definition(app: &App, budget: &mut Budget) -> Result<String, Invalid> {
    budget.spend(app.dependencies.iter().map(PathId::weight).sum())?;
    at_most("constraints", app.constraints.len(), MAX_CONSTRAINTS)?;
    at_most("dependencies", app.dependencies.len(), MAX_DEPENDENCIES)?;
    let definition = app.to_json();
    budget.spend_on(&definition)?;
    let text = definition.to_string();
    ensure(
        text.len() <= MAX_APP_BYTES,
        "",
        &format!(
            "the app has {} bytes: the limit is {MAX_APP_BYTES}",
            text.len()
        ),
    )?;
    Ok(text)
}

fn strategy(app: &App) -> DeploymentStrategy {
    let (instances, limits) = (f64::from(app.instances), &app.upgrade_strategy);
    let unavailable = app.instances - (instances * limits.minimum_health_capacity).ceil() as i32;
    // Like Marathon, add one task if the upgrade could not proceed otherwise.
    let surge = ((instances * limits.maximum_over_capacity) as i32).max((unavailable == 0).into());
    DeploymentStrategy {
        type_: Some("RollingUpdate".into()),
        rolling_update: Some(RollingUpdateDeployment {
            max_surge: Some(IntOrString::Int(surge)),
            max_unavailable: Some(IntOrString::Int(unavailable)),
        }),
    }
}

fn pod_builder(
    app: &App,
    ports: &[Port<'_>],
    selector: &LabelSelector,
    budget: &mut Budget,
) -> Result<PodBuilder, Vec<Invalid>> {
    let mut errors = support::errors(app);
    let docker = &app.container.docker;
    let mut builder = PodBuilder::new(
        &docker.image,
        docker.force_pull_image,
        app.task_kill_grace_period_seconds.map(i64::from),
    );
    builder.resources(app.cpus, app.mem, app.disk);
    builder.container.tty = app.tty.filter(|tty| *tty);
    match &app.cmd {
        Some(script) => builder.shell(script),
        None => builder.exec(None, &app.args),
    }
    if let Some(user) = &app.user {
        errors.extend(builder.user("user", user).err());
    }
    ports::configure(&mut builder, app, ports);
    environment(&mut builder, app);
    if let Err(all) = builder.docker_options(docker.privileged, &docker.parameters) {
        errors.extend(all);
    }
    for (index, volume) in app.container.volumes.iter().enumerate() {
        // Another kind of volume already has its error.
        if volume.other.reject("", "").is_ok() {
            let field = format!("container.volumes[{index}].hostPath");
            let mode = volume.mode.unwrap_or(VolumeMode::Rw);
            let bound = builder.bind(&field, &volume.host_path, &volume.container_path, mode);
            errors.extend(bound.err());
        }
    }
    for (index, constraint) in app.constraints.iter().enumerate() {
        if let Err(message) = constraints::add(&mut builder, constraint, selector, budget) {
            errors.push(Invalid::new(format!("constraints[{index}]"), message));
        }
    }
    if let Some(check) = app.health_checks.first()
        && let Err(error) = health_check(&mut builder, check, ports)
    {
        errors.push(error.within("healthChecks[0]"));
    }
    if let Some(check) = app.readiness_checks.first()
        && let Err(error) = readiness_check(&mut builder, check, ports)
    {
        errors.push(error.within("readinessChecks[0]"));
    }
    if errors.is_empty() {
        Ok(builder)
    } else {
        Err(errors)
    }
}

fn environment(builder: &mut PodBuilder, app: &App) {
    builder.env_from_field("HOST", "status.hostIP");
    builder.env_from_field(
        "MARATHON_APP_VERSION",
        &format!("metadata.annotations['{VERSION}']"),
    );
    builder.variable("MESOS_TASK_ID").value =
        Some(format!("{}.$(MESOS_CONTAINER_NAME)", app.id.safe_path()));
    builder.env("MARATHON_APP_ID", &app.id.to_string());
    builder.env("MARATHON_APP_DOCKER_IMAGE", &app.container.docker.image);
    for (name, amount) in [("CPUS", app.cpus), ("MEM", app.mem), ("DISK", app.disk)] {
        builder.env(
            &format!("MARATHON_APP_RESOURCE_{name}"),
            &format!("{amount:?}"),
        );
    }
    let mut names = Vec::new();
    for (key, value) in &app.labels {
        let name = key
            .replace(|c: char| !c.is_ascii_alphanumeric(), "_")
            .to_ascii_uppercase();
        builder.env(&format!("MARATHON_APP_LABEL_{name}"), value);
        names.push(name);
    }
    builder.env("MARATHON_APP_LABELS", &names.join(" "));
    for (name, value) in &app.env {
        builder.env(name, value.as_str().unwrap_or_default());
    }
}

fn health_check(
    builder: &mut PodBuilder,
    check: &HealthCheck,
    ports: &[Port<'_>],
) -> Result<(), Invalid> {
    let port = match check.port {
        Some(number) => Some(
            ports
                .iter()
                .find(|port| port.host == Some(number))
                .map_or(number, |port| port.container),
        ),
        None => ports
            .get(check.port_index.unwrap_or(0))
            .map(|port| port.container),
    };
    let port = port.ok_or_else(|| Invalid::new("portIndex", "the app has no port with this index"));
    let probe = match check
        .protocol
        .as_deref()
        .unwrap_or("HTTP")
        .trim_start_matches("MESOS_")
    {
        scheme @ ("HTTP" | "HTTPS") => container::http_probe(scheme, port?, check.path.as_deref()),
        "TCP" => container::tcp_probe(port?),
        "COMMAND" => {
            let script = check
                .command
                .as_ref()
                .and_then(|command| command["value"].as_str());
            let script =
                script.ok_or_else(|| Invalid::new("command.value", "a string is required"))?;
            // The usual `$HOST:$PORT0` must reach this task, also where that port is not one of the node.
            let prefix = if ports.iter().all(|port| port.host.is_some()) {
                ""
            } else {
                "export HOST=127.0.0.1; "
            };
            container::command_probe(container::shell(&format!("{prefix}{script}")))
        }
        other => {
            return Err(Invalid::new(
                "protocol",
                format!("unknown protocol {other:?}"),
            ));
        }
    };
    let timing = CheckTiming {
        grace: check.grace_period_seconds.max(check.delay_seconds),
        interval: check.interval_seconds,
        timeout: check.timeout_seconds,
        max_failures: check.max_consecutive_failures,
    };
    builder.health_check(&probe, &timing);
    Ok(())
}

/// It holds up a deployment until it first passes, and never kills the task.
fn readiness_check(
    builder: &mut PodBuilder,
    check: &ReadinessCheck,
    ports: &[Port<'_>],
) -> Result<(), Invalid> {
    let codes = check
        .http_status_codes_for_ready
        .as_deref()
        .unwrap_or_default();
    if codes.iter().any(|code| *code != 200) {
        builder.warnings.push(Invalid::new(
            "readinessChecks[0].httpStatusCodesForReady",
            "every status from 200 to 399 counts as ready",
        ));
    }
    ensure(
        codes.iter().all(|code| (200..400).contains(code)),
        "httpStatusCodesForReady",
        "only 200 to 399 are supported",
    )?;
    let name = check.port_name.as_deref().unwrap_or("http-api");
    let port = ports.iter().find(|port| port.name == Some(name));
    let port = port
        .ok_or_else(|| Invalid::new("portName", format!("the app has no port named {name:?}")))?;
    let probe = Probe {
        period_seconds: check.interval_seconds.or(Some(30)),
        timeout_seconds: check.timeout_seconds.or(Some(10)),
        failure_threshold: Some(NEVER_FAILS),
        ..container::http_probe(
            check.protocol.as_deref().unwrap_or("HTTP"),
            port.container,
            check.path.as_deref(),
        )
    };
    // A health check that kills needs the startup probe for its grace period.
    if builder.container.liveness_probe.is_some() {
        builder.container.readiness_probe = Some(probe);
        builder.warnings.push(Invalid::new(
            "healthChecks[0].maxConsecutiveFailures",
            "with a readiness check, a failing task counts as healthy until this many failures restart it",
        ));
    } else {
        builder.container.startup_probe = Some(probe);
    }
    Ok(())
}
