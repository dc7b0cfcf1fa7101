//! Container lifecycle operations of the fake host.

use std::collections::VecDeque;

use orc_base::{Error, Id, Name, Result};

use crate::container::archive::CommitSpec;
use crate::container::sandbox::check_container_spec;
use crate::container::stats::{NetworkStats, Stats};
use crate::container::stop::StopOptions;
use crate::container::update::ContainerUpdate;
use crate::container::{
    Container, ContainerFilter, ContainerSpec, Created, Exit, RemoveOptions, State, WaitFor,
};
use crate::fake::FakeHost;
use crate::fake::files::Files;
use crate::fake::state::{ContainerEntry, HostState, merge_env};
use crate::image::{History, Image, ImageConfig};

pub(crate) fn create(host: &FakeHost, name: Option<&str>, spec: &ContainerSpec) -> Result<Created> {
    let now = host.clock.now();
    let id = Id::random().to_string();
    let name = match name {
        Some(name) => name.parse::<Name>()?.to_string(),
        None => format!("fake_{}", &id[..8]),
    };
    let mut state = host.lock();
    if state
        .containers
        .values()
        .any(|entry| entry.container.name == name)
    {
        return Err(Error::conflict(format!(
            "The container name \"/{name}\" is already in use"
        )));
    }
    let image = state.find_image(&spec.image)?.clone();
    let sandbox = match &spec.sandbox {
        Some(sandbox) => {
            check_container_spec(spec)?;
            Some(state.find_sandbox(sandbox)?.clone())
        }
        None => None,
    };
    let endpoints = state.endpoints(spec, &name, &id)?;
    let mounts = state.mounts(spec, &image.config, now)?;
    let entrypoint = spec.entrypoint.clone().or(image.config.entrypoint.clone());
    let command = match (&spec.command, &spec.entrypoint) {
        (Some(command), _) => command.clone(),
        (None, Some(_)) => Vec::new(),
        (None, None) => image.config.command.clone().unwrap_or_default(),
    };
    let inherited = image.config.inherited_labels();
    let labels = inherited.chain(&spec.labels);
    let labels = labels
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect();
    let check = spec
        .healthcheck
        .clone()
        .or(image.config.healthcheck.clone());
    let container = Container {
        id: id.clone(),
        name: name.clone(),
        spec: spec.clone(),
        created: now,
        image_id: image.id.clone(),
        args: entrypoint
            .unwrap_or_default()
            .into_iter()
            .chain(command)
            .collect(),
        env: merge_env(&image.config.env, &spec.env),
        working_dir: spec.working_dir.clone().unwrap_or_else(|| "/".into()),
        labels,
        healthcheck: check.filter(|check| check.test.first().is_some_and(|kind| kind != "NONE")),
        stop_signal: spec.stop_signal.clone().unwrap_or_else(|| "SIGTERM".into()),
        hostname: match (&sandbox, &spec.hostname) {
            (Some(sandbox), _) => sandbox.hostname.clone(),
            (None, Some(hostname)) => hostname.clone(),
            (None, None) => id[..Id::SHORT].into(),
        },
        details: Default::default(),
        state: State::Created { exit: None },
        health: None,
        restart_count: 0,
        mounts,
        endpoints,
        published: Vec::new(),
        log_path: format!("/fake/containers/{id}/log"),
        cgroup: format!("/fake/{id}"),
    };
    if container.args.is_empty() {
        return Err(Error::invalid("no command specified"));
    }
    state.next_sequence += 1;
    let entry = ContainerEntry {
        container,
        sandbox: sandbox.map(|sandbox| sandbox.id),
        sequence: state.next_sequence,
        log: Vec::new(),
        input: VecDeque::new(),
        input_closed: false,
        exit_count: 0,
        files: Files::default(),
    };
    state.containers.insert(id.clone(), entry);
    state.calls.push(format!("create {name}"));
    state.emit_container(now, &id, "create", &[]);
    drop(state);
    host.wake();
    Ok(Created {
        id,
        warnings: Vec::new(),
    })
}

pub(crate) fn stop(host: &FakeHost, name: &str, options: &StopOptions) -> Result<()> {
    let container = host.container(name)?;
    exit_code_for_signal(options.signal.as_deref())?;
    if !container.state.is_running() && !matches!(container.state, State::Restarting { .. }) {
        return Err(Error::new(
            orc_base::Kind::Unchanged,
            format!("container {} is not running", container.name),
        ));
    }
    host.lock().calls.push(format!("stop {}", container.name));
    host.finish(&container.id, 137, true);
    let now = host.clock.now();
    host.lock().emit_container(now, &container.id, "stop", &[]);
    host.wake();
    Ok(())
}

pub(crate) fn kill(host: &FakeHost, name: &str, signal: Option<&str>) -> Result<()> {
    let container = host.container(name)?;
    let code = exit_code_for_signal(signal)?;
    if !container.state.is_running() {
        return Err(Error::conflict(format!(
            "container {} is not running",
            container.name
        )));
    }
    host.lock().calls.push(format!("kill {}", container.name));
    if let Some(code) = code {
        host.finish(&container.id, code, true);
    }
    Ok(())
}

pub(crate) fn pause(host: &FakeHost, name: &str) -> Result<()> {
    let mut state = host.lock();
    let id = state.find(name)?;
    let entry = state.entry(&id)?;
    let State::Running { pid, started_at } = entry.container.state else {
        return Err(Error::conflict(format!("container {name} is not running")));
    };
    entry.container.state = State::Paused { pid, started_at };
    state.emit_container(host.clock.now(), &id, "pause", &[]);
    drop(state);
    host.wake();
    Ok(())
}

pub(crate) fn unpause(host: &FakeHost, name: &str) -> Result<()> {
    let mut state = host.lock();
    let id = state.find(name)?;
    let entry = state.entry(&id)?;
    let State::Paused { pid, started_at } = entry.container.state else {
        return Err(Error::conflict(format!("container {name} is not paused")));
    };
    entry.container.state = State::Running { pid, started_at };
    state.emit_container(host.clock.now(), &id, "unpause", &[]);
    drop(state);
    host.wake();
    Ok(())
}

pub(crate) fn rename(host: &FakeHost, name: &str, new_name: &str) -> Result<()> {
    let new_name = new_name.parse::<Name>()?.to_string();
    let mut state = host.lock();
    let id = state.find(name)?;
    if state
        .containers
        .values()
        .any(|entry| entry.container.name == new_name)
    {
        return Err(Error::conflict(format!(
            "The container name \"/{new_name}\" is already in use"
        )));
    }
    let old = std::mem::replace(&mut state.entry(&id)?.container.name, new_name.clone());
    state.calls.push(format!("rename {old} {new_name}"));
    state.emit_container(
        host.clock.now(),
        &id,
        "rename",
        &[("oldName", &format!("/{old}"))],
    );
    drop(state);
    host.wake();
    Ok(())
}

pub(crate) fn update(host: &FakeHost, name: &str, update: &ContainerUpdate) -> Result<Vec<String>> {
    let mut state = host.lock();
    let id = state.find(name)?;
    let container = &mut state.entry(&id)?.container;
    container.spec = update.apply_to(&container.spec);
    let name = container.name.clone();
    state.calls.push(format!("update {name}"));
    state.emit_container(host.clock.now(), &id, "update", &[]);
    drop(state);
    host.wake();
    Ok(Vec::new())
}

pub(crate) fn remove(host: &FakeHost, name: &str, options: RemoveOptions) -> Result<()> {
    let container = host.container(name)?;
    if container.state.is_running() {
        if !options.force {
            return Err(Error::conflict(format!(
                "container {} is running: stop it first, or remove it by force",
                container.name
            )));
        }
        host.finish(&container.id, 137, true);
    }
    let now = host.clock.now();
    let mut state = host.lock();
    state.calls.push(format!("remove {}", container.name));
    state.remove(&container.id, options.volumes, now);
    drop(state);
    host.wake();
    Ok(())
}

pub(crate) fn list(host: &FakeHost, filter: &ContainerFilter) -> Result<Vec<Container>> {
    let state = host.lock();
    let mut entries: Vec<&ContainerEntry> = state
        .containers
        .values()
        .filter(|entry| filter.matches(&entry.container))
        .collect();
    entries.sort_by_key(|entry| std::cmp::Reverse(entry.sequence));
    entries.truncate(filter.limit.unwrap_or(usize::MAX));
    Ok(entries
        .into_iter()
        .map(|entry| entry.container.clone())
        .collect())
}

pub(crate) async fn wait(host: &FakeHost, name: &str, until: WaitFor) -> Result<Exit> {
    let id = host.lock().find(name)?;
    let mut initial_exits = None;
    let poll = |state: &mut HostState| {
        let Some(entry) = state.containers.get(&id) else {
            return Some(state.removed_exits.get(&id).cloned());
        };
        let before = *initial_exits.get_or_insert(entry.exit_count);
        let container_state = &entry.container.state;
        let is_met = match until {
            WaitFor::NotRunning => !container_state.is_active() || entry.exit_count > before,
            WaitFor::NextExit => entry.exit_count > before,
            WaitFor::Removed => false,
        };
        is_met.then(|| container_state.exit().cloned())
    };
    let exit = host.until(poll).await;
    let now = host.clock.now();
    Ok(exit.unwrap_or(Exit {
        code: 0,
        error: None,
        oom_killed: false,
        started_at: None,
        finished_at: now,
    }))
}

pub(crate) fn stats(host: &FakeHost, name: &str) -> Result<Stats> {
    let container = host.container(name)?;
    if container.state.pid().is_none() {
        return Err(Error::conflict(format!("container {name} is not running")));
    }
    let read = host.clock.now();
    let elapsed_ns = u64::try_from(read.nanos()).unwrap_or(0);
    Ok(Stats {
        read_at: read,
        // Simulates a constant load of half a CPU.
        cpu_ns: Some(elapsed_ns / 2),
        cpu_user_ns: Some(elapsed_ns / 4),
        cpu_system_ns: Some(elapsed_ns / 4),
        host_cpu_ns: elapsed_ns.saturating_mul(2),
        cpus: 2,
        memory_bytes: Some(3 << 20),
        memory_inactive_file_bytes: Some(1 << 20),
        memory_limit_bytes: 1 << 30,
        pids: Some(1),
        pids_max: None,
        read_bytes: Some(4096),
        written_bytes: Some(8192),
        networks: [("eth0".to_owned(), NetworkStats::default())].into(),
        ..Stats::default()
    })
}

pub(crate) fn commit(host: &FakeHost, name: &str, spec: &CommitSpec) -> Result<String> {
    let parent = host.container(name)?.image_id;
    let parent = host.lock().find_image(&parent)?.clone();
    let mut config = parent.config;
    for change in &spec.changes {
        apply_change(&mut config, change)?;
    }
    let new_image = host.image(spec.reference.as_deref().unwrap_or("none"), config);
    let mut layers = parent.layers;
    layers.push(format!("sha256:{}", Id::random()));
    let mut history = parent.history;
    history.push(History {
        created: new_image.created,
        comment: spec.message.clone(),
        ..History::default()
    });
    let image = Image {
        layers,
        history,
        author: spec.author.clone(),
        ..new_image
    };
    let id = image.id.clone();
    host.lock().images.push(image);
    Ok(id)
}

/// Returns the exit code of a PID 1 without signal handlers, or `None` if it ignores the signal.
fn exit_code_for_signal(signal: Option<&str>) -> Result<Option<i32>> {
    let signal = signal.unwrap_or("KILL").trim_start_matches("SIG");
    match signal {
        "KILL" | "9" => Ok(Some(137)),
        // PID 1 ignores signals for which it has no handler; see pid_namespaces(7).
        "TERM" | "15" | "INT" | "2" | "HUP" | "1" | "USR1" | "10" | "WINCH" | "28" => Ok(None),
        _ => Err(Error::invalid(format!("`{signal}` is not a signal"))),
    }
}

/// Applies a `commit --change` instruction. The contract tests need only `ENV` and `CMD`.
fn apply_change(config: &mut ImageConfig, change: &str) -> Result<()> {
    match change.split_once(' ') {
        Some(("ENV", pair)) => config.env.push(pair.into()),
        Some(("CMD", args)) => {
            let args = args.trim_matches(['[', ']']).split(',');
            let unquote = |unquote: &str| unquote.trim().trim_matches('"').to_owned();
            config.command = Some(args.map(unquote).collect());
        }
        _ => {
            return Err(Error::invalid(format!(
                "`{change}` is not a change command"
            )));
        }
    }
    Ok(())
}
