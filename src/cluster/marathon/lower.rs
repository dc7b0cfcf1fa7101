//! Converts an app to a Deployment and its Services, laid out like those of a Swarm service. Performs no I/O.

use k8s_openapi::api::apps::v1::{DeploymentSpec, DeploymentStrategy, RollingUpdateDeployment};
use k8s_openapi::api::core::v1::{PodSpec, PodTemplateSpec, Probe, ServiceSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use orc_kube::Object;
use orc_swarm::lower::ports::published_service_name;
use serde_json::{Value, json};

use crate::app::{App, HealthCheck, ReadinessCheck};
use crate::constraints;
use crate::container::{self, CheckTiming, PodBuilder, VolumeMode};
use crate::input::{Invalid, ensure};
use crate::ports::{self, Port};

/// A label with the hash of the app's ID, and the Deployment's annotation with its definition. The selector is
/// immutable, so an app cannot replace another workload that has the same name.
pub const APP: &str = "orc.dev/marathon-app";
/// On a pod: the version that last changed the tasks.
pub const VERSION: &str = "orc.dev/marathon-version";

/// Returns the Deployment first.
pub fn lower(app: &App, namespace: &str) -> Result<Vec<Object>, Invalid> {
    let (name, ports) = (app.id.object_name(), ports::ports(app));
    let selector = LabelSelector {
        match_labels: Some([(APP.into(), app.id.hash())].into()),
        match_expressions: None,
    };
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
            spec: Some(pod_spec(app, &ports, &selector)?),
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
    objects[0].set(&["metadata", "annotations", APP], app.to_json().to_string());
    let published = ports::service_ports(&ports);
    if !published.is_empty() {
        let spec = ServiceSpec {
            type_: Some("NodePort".into()),
            selector: labels,
            ports: Some(published),
            ..Default::default()
        };
        let mut service = object("v1", "Service", &published_service_name(&name), json!(spec));
        // With this label, a port may be outside the range of node ports.
        let owner: String = orc_swarm::names::docker_name(namespace, &name)
            .chars()
            .take(63)
            .collect();
        service.set(
            &["metadata", "labels", orc_swarm::keys::SERVICE],
            owner.trim_end_matches(['-', '_']),
        );
        objects.push(service);
    }
    Ok(objects)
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

fn pod_spec(app: &App, ports: &[Port<'_>], selector: &LabelSelector) -> Result<PodSpec, Invalid> {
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
        builder.user("user", user)?;
    }
    ports::configure(&mut builder, app, ports);
    environment(&mut builder, app)?;
    builder.docker_options(docker.privileged, &docker.parameters)?;
    for (index, volume) in app.container.volumes.iter().enumerate() {
        let field = format!("container.volumes[{index}].hostPath");
        builder.bind(
            &field,
            &volume.host_path,
            &volume.container_path,
            volume.mode.unwrap_or(VolumeMode::Rw),
        )?;
    }
    for (index, constraint) in app.constraints.iter().enumerate() {
        constraints::add(&mut builder, constraint, selector)
            .map_err(|message| Invalid::new(format!("constraints[{index}]"), message))?;
    }
    if let Some(check) = app.health_checks.first() {
        health_check(&mut builder, check, ports)
            .map_err(|error| error.within("healthChecks[0]"))?;
    }
    if let Some(check) = app.readiness_checks.first() {
        builder.container.startup_probe = Some(
            readiness_check(check, ports).map_err(|error| error.within("readinessChecks[0]"))?,
        );
    }
    Ok(builder.build())
}

fn environment(builder: &mut PodBuilder, app: &App) -> Result<(), Invalid> {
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
        builder.env(
            name,
            value
                .as_str()
                .ok_or_else(|| Invalid::new(format!("env.{name}"), "only strings are supported"))?,
        );
    }
    Ok(())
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
fn readiness_check(check: &ReadinessCheck, ports: &[Port<'_>]) -> Result<Probe, Invalid> {
    let mut codes = check.http_status_codes_for_ready.iter().flatten();
    ensure(
        codes.all(|code| (200..400).contains(code)),
        "httpStatusCodesForReady",
        "only 200 to 399 are supported",
    )?;
    let name = check.port_name.as_deref().unwrap_or("http-api");
    let port = ports.iter().find(|port| port.name == Some(name));
    let port = port
        .ok_or_else(|| Invalid::new("portName", format!("the app has no port named {name:?}")))?;
    Ok(Probe {
        period_seconds: check.interval_seconds.or(Some(30)),
        timeout_seconds: check.timeout_seconds.or(Some(10)),
        failure_threshold: Some(i32::MAX),
        ..container::http_probe(
            check.protocol.as_deref().unwrap_or("HTTP"),
            port.container,
            check.path.as_deref(),
        )
    })
}
