//! The output of `service inspect --pretty`.

use orc_base::units;
use orc_host::container::{NetworkMode, Resources};
use orc_host::network::Network;
use orc_host::swarm::{Service, ServiceMode, SourceFile, UpdatePolicy};

use crate::outline::Outline;
use crate::views::describe::pairs;

/// Renders the details of a service in the same order as Docker.
pub fn service(service: &Service, networks: &[Network]) -> String {
    let spec = &service.spec;
    let (task, container) = (&spec.task, &spec.task.container);
    let mut outline = Outline::default();
    outline.field("ID", &service.id).field("Name", &spec.name);
    outline.list("Labels", pairs(&spec.labels));
    outline.field("Service Mode", &spec.mode.as_str().replace('-', " "));
    match spec.mode {
        ServiceMode::Replicated(tasks) => drop(outline.field(" Replicas", &tasks.to_string())),
        ServiceMode::ReplicatedJob {
            concurrent,
            completions,
        } => {
            outline.field(" Max Concurrent", &concurrent.to_string());
            outline.field(" Total Completions", &completions.to_string());
        }
        ServiceMode::Global | ServiceMode::GlobalJob => {}
    }
    if let Some(update) = &service.update {
        outline.heading("UpdateStatus");
        outline.field(" State", update.state.as_str());
        outline.field(" Message", &update.message);
    }
    if task.max_per_node > 0 || !task.constraints.is_empty() || !task.spread.is_empty() {
        outline.heading("Placement");
        outline.list(" Constraints", task.constraints.iter().cloned());
        outline.list(
            " Preferences",
            task.spread
                .iter()
                .map(|descriptor| format!("spread={descriptor}")),
        );
        if task.max_per_node > 0 {
            outline.field(" Max Replicas Per Node", &task.max_per_node.to_string());
        }
    }
    add_policy(&mut outline, "UpdateConfig", spec.update.as_ref());
    add_policy(&mut outline, "RollbackConfig", spec.rollback.as_ref());

    outline
        .heading("ContainerSpec")
        .field(" Image", &container.image);
    let args = |args: &Option<Vec<String>>| args.clone().unwrap_or_default().join(" ");
    outline
        .field(" Command", &args(&container.entrypoint))
        .field(" Args", &args(&container.command));
    outline.list(" Env", container.env.iter().cloned());
    outline.field(" User", container.user.as_deref().unwrap_or_default());
    outline.field(" Dir", container.working_dir.as_deref().unwrap_or_default());
    outline.list(
        " Mounts",
        container
            .mounts
            .iter()
            .map(|mount| mount.target().to_owned()),
    );
    outline.list(" Secrets", task.secrets.iter().map(format_file));
    outline.list(" Configs", task.configs.iter().map(format_file));
    outline.heading("Resources");
    outline.field(" Reservations", &format_resources(&task.reservation));
    outline.field(" Limits", &format_resources(&container.resources));

    let name = |id: &str| {
        let found = networks.iter().find(|network| network.id == id);
        found.map_or_else(|| id.to_owned(), |network| network.spec.name.clone())
    };
    let network_names = container
        .networks
        .iter()
        .map(|endpoint| name(&endpoint.network));
    match container.network_mode {
        NetworkMode::Host => drop(outline.field("Networks", "host")),
        _ => drop(outline.list("Networks", network_names)),
    }
    outline.field("Endpoint Mode", spec.resolution.as_str());
    outline.list(
        "Ports",
        service.ports.iter().map(|port| {
            let mode = if port.on_host { "host" } else { "ingress" };
            let published = port.published.unwrap_or(0);
            format!("{published} -> {}/{} ({mode})", port.target, port.protocol)
        }),
    );
    outline.render()
}

fn add_policy(outline: &mut Outline, title: &str, policy: Option<&UpdatePolicy>) {
    let Some(policy) = policy else {
        return;
    };
    let order = match policy.start_first {
        true => "start-first",
        false => "stop-first",
    };
    outline.heading(title);
    outline.field(" Parallelism", &policy.parallelism.to_string());
    outline.field(" Delay", &units::format_duration(policy.delay));
    outline.field(" On failure", policy.on_failure.as_str());
    outline.field(
        " Monitoring Period",
        &units::format_duration(policy.monitor),
    );
    outline.field(" Max failure ratio", &policy.max_failure_ratio.to_string());
    outline.field(" Order", order);
}

fn format_file(file: &SourceFile) -> String {
    format!("{} -> {}", file.source, file.target)
}

fn format_resources(resources: &Resources) -> String {
    let cpus = resources
        .nano_cpus
        .map(|cpus| format!("{} CPUs", cpus as f64 / 1e9));
    let memory = resources.memory_bytes.map(units::format_bytes_binary);
    let pids = resources.pids.map(|pids| format!("{pids} processes"));
    let amounts: Vec<String> = cpus.into_iter().chain(memory).chain(pids).collect();
    amounts.join(", ")
}
