//! The container of a pod as Docker's users know it.

use std::time::Duration;

use orc_host::container::{ContainerSpec, NamespaceMode, NetworkMode, Resources, RestartPolicy};
use orc_host::image::Healthcheck;
use orc_kube::Quantity;
use serde_json::Value;

use crate::lift::{items, text};

/// The first container of a pod, without its mounts.
pub(crate) fn container(pod: &Value, main: &Value) -> ContainerSpec {
    let spec = &pod["spec"];
    let security = &main["securityContext"];
    let host = |field: &str| match spec[field] == true {
        true => NamespaceMode::Host,
        false => NamespaceMode::Private,
    };
    let grace = spec["terminationGracePeriodSeconds"].as_u64();
    ContainerSpec {
        image: text(&main["image"]).to_owned(),
        entrypoint: words(&main["command"]),
        command: words(&main["args"]),
        working_dir: main["workingDir"].as_str().map(str::to_owned),
        env: items(&main["env"]).filter_map(variable).collect(),
        tty: main["tty"] == true,
        open_stdin: main["stdin"] == true,
        stdin_once: main["stdinOnce"] == true,
        stop_signal: main["lifecycle"]["stopSignal"].as_str().map(str::to_owned),
        stop_timeout: grace.map(Duration::from_secs),
        user: user(security, &spec["securityContext"]),
        groups: items(&spec["securityContext"]["supplementalGroups"])
            .map(ToString::to_string)
            .collect(),
        privileged: security["privileged"] == true,
        read_only: security["readOnlyRootFilesystem"] == true,
        no_new_privileges: security["allowPrivilegeEscalation"] == false,
        seccomp_unconfined: security["seccompProfile"]["type"] == "Unconfined",
        cap_add: texts(&security["capabilities"]["add"]),
        cap_drop: texts(&security["capabilities"]["drop"]),
        healthcheck: healthcheck(main),
        resources: amounts(&main["resources"]["limits"]),
        restart: restart(spec, main),
        hostname: spec["hostname"].as_str().map(str::to_owned),
        network_mode: match spec["hostNetwork"] == true {
            true => NetworkMode::Host,
            false => NetworkMode::Networks,
        },
        pid: host("hostPID"),
        ipc: host("hostIPC"),
        dns: texts(&spec["dnsConfig"]["nameservers"]),
        dns_search: texts(&spec["dnsConfig"]["searches"]),
        dns_options: items(&spec["dnsConfig"]["options"]).map(option).collect(),
        extra_hosts: items(&spec["hostAliases"]).flat_map(aliases).collect(),
        sysctls: items(&spec["securityContext"]["sysctls"])
            .map(|one| {
                (
                    text(&one["name"]).to_owned(),
                    text(&one["value"]).to_owned(),
                )
            })
            .collect(),
        ..ContainerSpec::default()
    }
}

fn texts(list: &Value) -> Vec<String> {
    items(list).map(|item| text(item).to_owned()).collect()
}

fn words(list: &Value) -> Option<Vec<String>> {
    let words: Vec<String> = items(list).map(|item| plain(text(item))).collect();
    (!words.is_empty()).then_some(words)
}

/// What `$$` stands for.
fn plain(text: &str) -> String {
    text.replace("$$", "$")
}

/// A variable with a value of its own; what comes from elsewhere is not known here.
fn variable(one: &Value) -> Option<String> {
    let known = one["valueFrom"].is_null();
    known.then(|| format!("{}={}", text(&one["name"]), plain(text(&one["value"]))))
}

fn option(one: &Value) -> String {
    match one["value"].as_str() {
        Some(value) => format!("{}:{value}", text(&one["name"])),
        None => text(&one["name"]).to_owned(),
    }
}

fn aliases(one: &Value) -> Vec<(String, String)> {
    let names = items(&one["hostnames"]);
    names
        .map(|name| (text(name).to_owned(), text(&one["ip"]).to_owned()))
        .collect()
}

/// The container's own numbers, or the pod's.
fn user(own: &Value, pod: &Value) -> Option<String> {
    let number = |field: &str| own[field].as_u64().or_else(|| pod[field].as_u64());
    let user = number("runAsUser")?;
    Some(match number("runAsGroup") {
        Some(group) => format!("{user}:{group}"),
        None => user.to_string(),
    })
}

fn restart(spec: &Value, main: &Value) -> RestartPolicy {
    let own = main["restartPolicy"].as_str();
    match own.unwrap_or_else(|| text(&spec["restartPolicy"])) {
        "Never" => RestartPolicy::No,
        "OnFailure" => RestartPolicy::OnFailure { max_retries: None },
        _ => RestartPolicy::Always,
    }
}

/// A probe that runs a program; of others Docker has no word.
fn healthcheck(main: &Value) -> Option<Healthcheck> {
    let mut probes = ["livenessProbe", "readinessProbe"]
        .into_iter()
        .map(|probe| &main[probe]);
    let probe = probes.find(|probe| !probe["exec"].is_null())?;
    let command = texts(&probe["exec"]["command"]);
    let test = match command.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["/bin/sh", "-c", line] => vec!["CMD-SHELL".to_owned(), line.to_owned()],
        _ => std::iter::once("CMD".to_owned())
            .chain(command.clone())
            .collect(),
    };
    let seconds = |field: &str| probe[field].as_u64().map(Duration::from_secs);
    let retries = probe["failureThreshold"].as_u64();
    Some(Healthcheck {
        test,
        interval: seconds("periodSeconds"),
        timeout: seconds("timeoutSeconds"),
        start_period: seconds("initialDelaySeconds"),
        start_interval: None,
        retries: retries.and_then(|count| u32::try_from(count).ok()),
    })
}

/// Processors and memory of a list of resources.
pub(super) fn amounts(list: &Value) -> Resources {
    let amount = |name: &str| {
        let amount: Quantity = list[name].as_str()?.parse().ok()?;
        Some(amount).filter(|amount| amount.nanos() > 0)
    };
    let cpu = amount("cpu").and_then(|cpu| u64::try_from(cpu.nanos()).ok());
    let memory = amount("memory").and_then(|memory| u64::try_from(memory.value()).ok());
    Resources {
        nano_cpus: cpu,
        memory_bytes: memory,
        ..Resources::default()
    }
}
