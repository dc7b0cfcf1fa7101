//! The container of a task in the pod's words.
//!
//! Every function takes out of the spec what it says ([`Remainder`]); what nobody took is what a pod has no
//! words for, and goes into the extras.

use std::time::Duration;

use orc_base::Result;
use orc_host::container::{ContainerSpec, NamespaceMode, NetworkMode, Resources, RestartPolicy};
use orc_host::image::Healthcheck;
use orc_host::stream::STOP_TIMEOUT;
use serde_json::{Map, Value, json};

use crate::extras::variables::Variables;
use crate::extras::{asks, escape, expand_early};
use crate::lower::warnings::Warnings;

/// What is left to say of a container.
pub(super) type Remainder = ContainerSpec;

/// Docker's, which are not Kubernetes'.
const INTERVAL: Duration = Duration::from_secs(30);
const START_INTERVAL: Duration = Duration::from_secs(5);
const RETRIES: u32 = 3;

/// Puts a field where there is something to say.
pub(super) fn put(all: &mut Map<String, Value>, field: &str, value: Option<Value>) {
    if let Some(value) = value {
        all.insert(field.to_owned(), value);
    }
}

pub(super) fn listed(items: Vec<Value>) -> Option<Value> {
    (!items.is_empty()).then(|| items.into())
}

fn yes(flag: &mut bool) -> Option<Value> {
    std::mem::take(flag).then_some(Value::Bool(true))
}

/// The container but for its mounts, ports and resources.
pub(crate) fn container(name: &str, left: &mut Remainder) -> Map<String, Value> {
    let mut all = Map::new();
    all.insert("name".into(), name.into());
    all.insert("image".into(), std::mem::take(&mut left.image).into());
    // What was built or loaded here is in no registry.
    all.insert("imagePullPolicy".into(), "IfNotPresent".into());
    put(&mut all, "command", words(&mut left.entrypoint));
    put(&mut all, "args", words(&mut left.command));
    put(
        &mut all,
        "workingDir",
        left.working_dir.take().map(Value::from),
    );
    put(&mut all, "env", listed(environment(left)));
    put(&mut all, "tty", yes(&mut left.tty));
    put(&mut all, "stdin", yes(&mut left.open_stdin));
    put(&mut all, "stdinOnce", yes(&mut left.stdin_once));
    put(&mut all, "lifecycle", stop_signal(left));
    put(&mut all, "securityContext", security(left));
    // Whoever says no command means none: nodes do not ask what an image says of its health.
    let check = left.healthcheck.take();
    if let Some(check) = check.filter(|check| command(check).is_some()) {
        probes(&check, &mut all);
    }
    let again = match std::mem::take(&mut left.restart) {
        RestartPolicy::Always | RestartPolicy::UnlessStopped => None,
        RestartPolicy::OnFailure { max_retries } => {
            let pace = &mut left.restart_pace;
            pace.max_attempts = pace.max_attempts.or(max_retries);
            Some(json!("OnFailure"))
        }
        RestartPolicy::No => Some(json!("Never")),
    };
    put(&mut all, "restartPolicy", again);
    all
}

/// Kubernetes puts variables in place of `$(NAME)`, which Docker does not. It has no word for an empty list.
fn words(words: &mut Option<Vec<String>>) -> Option<Value> {
    let words = words.take_if(|words| !words.is_empty())?;
    Some(words.iter().map(|word| literal(word)).collect())
}

/// Escapes each `$` that Kubernetes would take for the start of `$$` or `$(NAME)`.
pub(super) fn literal(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        escaped.push(character);
        if character == '$' && text[at + 1..].starts_with(['$', '(']) {
            escaped.push('$');
        }
    }
    escaped
}

/// Fills in what templates ask of the service; what they ask of the task is left for its node.
pub(super) fn fill_all(left: &mut Remainder, facts: &Variables, is_compose: bool) -> Result<()> {
    let fill = |text: &str| {
        if is_compose {
            expand_early(&escape(text, facts), facts)
        } else {
            expand_early(text, facts)
        }
    };
    for text in left.env.iter_mut().chain(&mut left.hostname) {
        if asks(text) {
            *text = fill(text)?;
        }
    }
    if !left.mounts.is_empty() {
        let mounts = serde_json::to_value(&left.mounts)?;
        let mounts = crate::extras::filled(&mounts, &fill)?;
        left.mounts = serde_json::from_value(mounts)?;
    }
    Ok(())
}

/// What has a value and asks nothing of the task; the rest stays.
fn environment(left: &mut Remainder) -> Vec<Value> {
    let plain = |text: &String| {
        let (name, _) = text.split_once('=')?;
        let good = !asks(text) && orc_kube::names::environment(name).is_empty();
        good.then_some(())
    };
    let (said, rest): (Vec<String>, Vec<String>) = std::mem::take(&mut left.env)
        .into_iter()
        .partition(|text| plain(text).is_some());
    left.env = rest;
    let variable = |text: String| {
        let (name, value) = text.split_once('=').unwrap_or((&text, ""));
        json!({ "name": name, "value": literal(value) })
    };
    said.into_iter().map(variable).collect()
}

fn stop_signal(left: &mut Remainder) -> Option<Value> {
    let signal = left.stop_signal.take_if(|text| {
        let name = text.strip_prefix("SIG").unwrap_or_default();
        !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric())
    })?;
    Some(json!({ "stopSignal": signal }))
}

/// `securityContext` of the container.
fn security(left: &mut Remainder) -> Option<Value> {
    let mut all = Map::new();
    if let Some((user, group)) = left.user.as_deref().and_then(numbers) {
        left.user = None;
        all.insert("runAsUser".into(), user.into());
        put(&mut all, "runAsGroup", group.map(Value::from));
    }
    put(&mut all, "privileged", yes(&mut left.privileged));
    put(&mut all, "readOnlyRootFilesystem", yes(&mut left.read_only));
    // A pod cannot have both.
    if !all.contains_key("privileged") && std::mem::take(&mut left.no_new_privileges) {
        all.insert("allowPrivilegeEscalation".into(), false.into());
    }
    if std::mem::take(&mut left.seccomp_unconfined) {
        all.insert("seccompProfile".into(), json!({ "type": "Unconfined" }));
    }
    let mut capabilities = Map::new();
    for (field, names) in [("add", &mut left.cap_add), ("drop", &mut left.cap_drop)] {
        let plain = |name: String| name.to_uppercase().trim_start_matches("CAP_").to_owned();
        let names = std::mem::take(names).into_iter().map(plain);
        put(
            &mut capabilities,
            field,
            listed(names.map(Value::from).collect()),
        );
    }
    if !capabilities.is_empty() {
        all.insert("capabilities".into(), capabilities.into());
    }
    (!all.is_empty()).then(|| all.into())
}

/// `1000` and `1000:1000`: names are known to the image alone.
fn numbers(user: &str) -> Option<(u32, Option<u32>)> {
    let number = |text: &str| text.parse::<u32>().ok().filter(|id| *id <= i32::MAX as u32);
    match user.split_once(':') {
        Some((user, group)) => Some((number(user)?, Some(number(group)?))),
        None => Some((number(user)?, None)),
    }
}

/// The command of a health check that says one.
fn command(check: &Healthcheck) -> Option<Vec<String>> {
    let test: Vec<&str> = check.test.iter().map(String::as_str).collect();
    match test.as_slice() {
        ["CMD", words @ ..] if !words.is_empty() => {
            Some(words.iter().map(|word| (*word).to_owned()).collect())
        }
        ["CMD-SHELL", line] => Some(["/bin/sh", "-c", line].map(str::to_owned).to_vec()),
        _ => None,
    }
}

/// A task that was never healthy is not ready, and one that is not any more is started again: as with
/// Docker, a start probe, and one of life. Nothing is asked twice.
fn probes(check: &Healthcheck, all: &mut Map<String, Value>) {
    let interval = check.interval.unwrap_or(INTERVAL);
    let grace = check.start_period.unwrap_or_default();
    let retries = check.retries.filter(|count| *count > 0).unwrap_or(RETRIES);
    let first = match grace.is_zero() {
        true => interval,
        false => check.start_interval.unwrap_or(START_INTERVAL),
    };
    let probe = |every: Duration, failures: u64| {
        json!({
            "exec": { "command": command(check) },
            "periodSeconds": seconds(every),
            "timeoutSeconds": seconds(check.timeout.unwrap_or(INTERVAL)),
            "failureThreshold": failures,
        })
    };
    let early = grace.as_secs().div_ceil(seconds(first));
    let start = probe(first, early + u64::from(retries));
    all.insert("startupProbe".into(), start);
    all.insert("livenessProbe".into(), probe(interval, u64::from(retries)));
}

/// Whole seconds, rounded up, at least one.
pub(super) fn seconds(time: Duration) -> u64 {
    (time.as_secs() + u64::from(time.subsec_nanos() > 0)).max(1)
}

/// What the pod says beside its container.
pub(super) fn pod(left: &mut Remainder, notes: &mut Warnings) -> Map<String, Value> {
    let mut all = Map::new();
    // Docker gives programs neither an account of the cluster nor variables for each service.
    all.insert("automountServiceAccountToken".into(), false.into());
    all.insert("enableServiceLinks".into(), false.into());
    let grace = left.stop_timeout.take().unwrap_or(STOP_TIMEOUT);
    let grace = grace.as_secs() + u64::from(grace.subsec_nanos() > 0);
    all.insert("terminationGracePeriodSeconds".into(), grace.into());
    if left.network_mode == NetworkMode::Host {
        left.network_mode = NetworkMode::default();
        all.insert("hostNetwork".into(), true.into());
        // Names of the cluster are found from there, too.
        all.insert("dnsPolicy".into(), "ClusterFirstWithHostNet".into());
    }
    for (field, mode) in [("hostPID", &mut left.pid), ("hostIPC", &mut left.ipc)] {
        if *mode == NamespaceMode::Host {
            *mode = NamespaceMode::default();
            all.insert(field.into(), true.into());
        }
    }
    let hostname = left
        .hostname
        .take_if(|name| !asks(name) && orc_kube::names::label(name).is_empty());
    put(&mut all, "hostname", hostname.map(Value::from));
    put(&mut all, "hostAliases", host_aliases(left));
    put(&mut all, "dnsConfig", dns(left));
    put(&mut all, "securityContext", pod_security(left));
    if !std::mem::take(&mut left.ports).is_empty() || std::mem::take(&mut left.publish_all) {
        notes.say("container ports are not published: publish them on the service instead");
    }
    // Known ports say nothing that counts.
    left.exposed_ports.clear();
    all
}

/// Takes out of a further container what it has from its pod. What it wants of the node is the main one's to say.
pub(super) fn share(left: &mut Remainder) {
    left.network_mode = NetworkMode::default();
    for mode in [&mut left.ipc, &mut left.pid] {
        if matches!(mode, NamespaceMode::Container(_)) {
            *mode = NamespaceMode::default();
        }
    }
    left.stop_timeout = None;
    left.exposed_ports.clear();
}

fn host_aliases(left: &mut Remainder) -> Option<Value> {
    let (addresses, rest): (Vec<_>, Vec<_>) = std::mem::take(&mut left.extra_hosts)
        .into_iter()
        .partition(|(_, address)| address.parse::<std::net::IpAddr>().is_ok());
    left.extra_hosts = rest;
    let mut by_address = std::collections::BTreeMap::<String, Vec<String>>::new();
    for (name, address) in addresses {
        by_address.entry(address).or_default().push(name);
    }
    let aliases = by_address.iter();
    let aliases = aliases.map(|(address, names)| json!({ "ip": address, "hostnames": names }));
    listed(aliases.collect())
}

/// Beside the cluster's own: names of other services have to be found.
fn dns(left: &mut Remainder) -> Option<Value> {
    let mut all = Map::new();
    let texts = |texts: &mut Vec<String>| {
        listed(std::mem::take(texts).into_iter().map(Value::from).collect())
    };
    put(&mut all, "nameservers", texts(&mut left.dns));
    put(&mut all, "searches", texts(&mut left.dns_search));
    let options = std::mem::take(&mut left.dns_options);
    let option = |text: String| match text.split_once(':') {
        Some((name, value)) => json!({ "name": name, "value": value }),
        None => json!({ "name": text }),
    };
    put(
        &mut all,
        "options",
        listed(options.into_iter().map(option).collect()),
    );
    (!all.is_empty()).then(|| all.into())
}

fn pod_security(left: &mut Remainder) -> Option<Value> {
    let mut all = Map::new();
    let (numbers, names): (Vec<String>, Vec<String>) = std::mem::take(&mut left.groups)
        .into_iter()
        .partition(|group| group.parse::<u32>().is_ok());
    left.groups = names;
    let groups = numbers.iter().filter_map(|group| group.parse::<u32>().ok());
    put(
        &mut all,
        "supplementalGroups",
        listed(groups.map(Value::from).collect()),
    );
    let sysctls = std::mem::take(&mut left.sysctls).into_iter();
    let sysctls = sysctls.map(|(name, value)| json!({ "name": name, "value": value }));
    put(&mut all, "sysctls", listed(sysctls.collect()));
    (!all.is_empty()).then(|| all.into())
}

/// `resources` of the container. A limit without a reservation reserves nothing, as in Swarm; in a pod it
/// would reserve as much.
pub(super) fn resources(left: &mut Remainder, reserved: &Resources) -> Option<Value> {
    let most = amounts(&left.resources);
    let mut least = amounts(reserved);
    (left.resources.nano_cpus, left.resources.memory_bytes) = (None, None);
    for field in most.keys() {
        least.entry(field.clone()).or_insert_with(|| "0".into());
    }
    let mut all = Map::new();
    for (field, amounts) in [("limits", most), ("requests", least)] {
        if !amounts.is_empty() {
            all.insert(field.into(), amounts.into());
        }
    }
    (!all.is_empty()).then(|| all.into())
}

fn amounts(of: &Resources) -> Map<String, Value> {
    let mut all = Map::new();
    let cpu = of.nano_cpus.filter(|nanos| *nanos > 0);
    put(&mut all, "cpu", cpu.map(|nanos| processors(nanos).into()));
    let memory = of.memory_bytes.filter(|bytes| *bytes > 0);
    put(
        &mut all,
        "memory",
        memory.map(|bytes| bytes.to_string().into()),
    );
    all
}

/// `2`, `250m`, `1500000n`.
fn processors(nanos: u64) -> String {
    match nanos {
        nanos if nanos.is_multiple_of(1_000_000_000) => (nanos / 1_000_000_000).to_string(),
        nanos if nanos.is_multiple_of(1_000_000) => format!("{}m", nanos / 1_000_000),
        nanos => format!("{nanos}n"),
    }
}
