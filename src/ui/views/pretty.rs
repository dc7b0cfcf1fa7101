//! A service for people: `service inspect --pretty`. Pure.

use orc_base::units;
use orc_host::container::{NetworkMode, Resources};
use orc_host::network::Network;
use orc_host::swarm::{Service, ServiceMode, SourceFile, UpdatePolicy};

use crate::outline::Outline;
use crate::views::describe::pairs;

/// What is known of a service, in the order of Docker's own page.
pub fn service(service: &Service, networks: &[Network]) -> String {
    let spec = &service.spec;
    let (task, container) = (&spec.task, &spec.task.container);
    let mut page = Outline::default();
    page.say("ID", &service.id).say("Name", &spec.name);
    page.list("Labels", pairs(&spec.labels));
    page.say("Service Mode", &spec.mode.as_str().replace('-', " "));
    match spec.mode {
        ServiceMode::Replicated(tasks) => drop(page.say(" Replicas", &tasks.to_string())),
        ServiceMode::ReplicatedJob {
            concurrent,
            completions,
        } => {
            page.say(" Max Concurrent", &concurrent.to_string());
            page.say(" Total Completions", &completions.to_string());
        }
        ServiceMode::Global | ServiceMode::GlobalJob => {}
    }
    if let Some(update) = &service.update {
        page.head("UpdateStatus");
        page.say(" State", update.state.as_str());
        page.say(" Message", &update.message);
    }
    if task.max_per_node > 0 || !task.constraints.is_empty() || !task.spread.is_empty() {
        page.head("Placement");
        page.list(" Constraints", task.constraints.iter().cloned());
        page.list(
            " Preferences",
            task.spread.iter().map(|over| format!("spread={over}")),
        );
        if task.max_per_node > 0 {
            page.say(" Max Replicas Per Node", &task.max_per_node.to_string());
        }
    }
    policy(&mut page, "UpdateConfig", spec.update.as_ref());
    policy(&mut page, "RollbackConfig", spec.rollback.as_ref());

    page.head("ContainerSpec").say(" Image", &container.image);
    let words = |words: &Option<Vec<String>>| words.clone().unwrap_or_default().join(" ");
    page.say(" Command", &words(&container.entrypoint))
        .say(" Args", &words(&container.command));
    page.list(" Env", container.env.iter().cloned());
    page.say(" User", container.user.as_deref().unwrap_or_default());
    page.say(" Dir", container.working_dir.as_deref().unwrap_or_default());
    page.list(
        " Mounts",
        container
            .mounts
            .iter()
            .map(|mount| mount.target().to_owned()),
    );
    page.list(" Secrets", task.secrets.iter().map(file));
    page.list(" Configs", task.configs.iter().map(file));
    page.head("Resources");
    page.say(" Reservations", &amounts(&task.reservation));
    page.say(" Limits", &amounts(&container.resources));

    let name = |id: &str| {
        let found = networks.iter().find(|network| network.id == id);
        found.map_or_else(|| id.to_owned(), |network| network.spec.name.clone())
    };
    let places = container.networks.iter().map(|place| name(&place.network));
    match container.network_mode {
        NetworkMode::Host => drop(page.say("Networks", "host")),
        _ => drop(page.list("Networks", places)),
    }
    page.say("Endpoint Mode", spec.resolution.as_str());
    page.list(
        "Ports",
        service.ports.iter().map(|port| {
            let mode = if port.on_host { "host" } else { "ingress" };
            let published = port.published.unwrap_or(0);
            format!("{published} -> {}/{} ({mode})", port.target, port.protocol)
        }),
    );
    page.text()
}

fn policy(page: &mut Outline, title: &str, policy: Option<&UpdatePolicy>) {
    let Some(policy) = policy else {
        return;
    };
    let order = match policy.start_first {
        true => "start-first",
        false => "stop-first",
    };
    page.head(title);
    page.say(" Parallelism", &policy.parallelism.to_string());
    page.say(" Delay", &units::format_duration(policy.delay));
    page.say(" On failure", policy.on_failure.as_str());
    page.say(
        " Monitoring Period",
        &units::format_duration(policy.monitor),
    );
    page.say(" Max failure ratio", &policy.max_failure_ratio.to_string());
    page.say(" Order", order);
}

fn file(file: &SourceFile) -> String {
    format!("{} -> {}", file.source, file.target)
}

fn amounts(resources: &Resources) -> String {
    let cpus = resources
        .nano_cpus
        .map(|cpus| format!("{} CPUs", cpus as f64 / 1e9));
    let memory = resources.memory_bytes.map(units::format_bytes_binary);
    let pids = resources.pids.map(|pids| format!("{pids} processes"));
    let amounts: Vec<String> = cpus.into_iter().chain(memory).chain(pids).collect();
    amounts.join(", ")
}
