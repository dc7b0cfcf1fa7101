//! Applies the flags of `service create` and `service update` to a service spec. Does no I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use orc_base::{Context, Error, Result, units, words};
use orc_host::container::{ContainerSpec, RestartPolicy, RestartTiming};
use orc_host::image::Healthcheck;
use orc_host::swarm::{
    FailureAction, Resolution, ServiceMode, ServiceSpec, TaskSpec, UpdatePolicy,
};
use orc_notation::flags::{env, limits};

use crate::service::flags::{
    self, EndpointMode, Order, PolicyFlags, RestartCondition, ServiceFlags,
};

/// By default, tasks are replaced one at a time.
fn default_policy() -> UpdatePolicy {
    UpdatePolicy {
        parallelism: 1,
        ..UpdatePolicy::default()
    }
}

/// Fields without a flag are left unchanged.
pub(crate) fn apply(flags: &ServiceFlags, spec: &mut ServiceSpec) -> Result<()> {
    let isolation = flags.isolation.as_deref().unwrap_or_default();
    if !matches!(isolation, "" | "default") {
        return Err(Error::unsupported(format!(
            "`--isolation {isolation}` is not supported: other isolation modes exist only on Windows"
        )));
    }
    spec.mode = updated_mode(flags, spec.mode)?;
    if let Some(mode) = flags.endpoint_mode {
        spec.resolution = match mode {
            EndpointMode::Vip => Resolution::Vip,
            EndpointMode::Dnsrr => Resolution::Dnsrr,
        };
    }
    apply_task(flags, &mut spec.task)?;
    apply_policy("update", flags.update.policy(), &mut spec.update)?;
    apply_policy("rollback", flags.rollback.policy(), &mut spec.rollback)
}

fn updated_mode(flags: &ServiceFlags, mode: ServiceMode) -> Result<ServiceMode> {
    let wrong_mode = |flag: &str, modes: &str| {
        Err(Error::invalid(format!(
            "`--{flag}` can only be used with mode {modes}"
        )))
    };
    match (mode, flags.replicas, flags.max_concurrent) {
        (mode, None, None) => Ok(mode),
        (ServiceMode::Replicated(_), Some(replicas), None) => Ok(ServiceMode::Replicated(replicas)),
        (
            ServiceMode::ReplicatedJob {
                concurrent,
                completions,
            },
            replicas,
            limit,
        ) => {
            // By default, all replicas of a job run concurrently.
            let default_concurrent = if concurrent == completions {
                replicas.unwrap_or(completions)
            } else {
                concurrent
            };
            Ok(ServiceMode::ReplicatedJob {
                concurrent: limit.unwrap_or(default_concurrent),
                completions: replicas.unwrap_or(completions),
            })
        }
        (_, Some(_), _) => wrong_mode("replicas", "replicated or replicated-job"),
        (_, None, Some(_)) => wrong_mode("max-concurrent", "replicated-job"),
    }
}

fn apply_task(flags: &ServiceFlags, task: &mut TaskSpec) -> Result<()> {
    let container = &mut task.container;
    let replace = |value: &Option<String>, current: &mut Option<String>| {
        if let Some(value) = value {
            *current = Some(value.clone()).filter(|text| !text.is_empty());
        }
    };
    replace(&flags.hostname, &mut container.hostname);
    replace(&flags.user, &mut container.user);
    replace(&flags.workdir, &mut container.working_dir);
    replace(&flags.stop_signal, &mut container.stop_signal);
    if let Some(command) = &flags.entrypoint {
        container.entrypoint = Some(words::split(command).context(|| "`--entrypoint`")?);
    }
    container.tty = flags.tty.unwrap_or(container.tty);
    container.read_only = flags.read_only.unwrap_or(container.read_only);
    container.init = flags.init.unwrap_or(container.init);
    if let Some(period) =
        parse_duration_flag("stop-grace-period", flags.stop_grace_period.as_deref())?
    {
        container.stop_timeout = Some(period);
    }
    apply_capabilities(flags, container);
    if let Some(driver) = &flags.log_driver {
        container.log.driver.clone_from(driver);
        container.log.options.clear();
    }
    let options = env::parse_pairs("log option", &flags.log_opt)?;
    container.log.options.extend(options);
    if let Some(adjustment) = flags.oom_score_adj {
        container.oom_score_adj = Some(adjustment).filter(|adjustment| *adjustment != 0);
    }
    if let Some(check) = flags.health.healthcheck()? {
        container.healthcheck = Some(merge_healthcheck(container.healthcheck.take(), check));
    }
    (container.restart, container.restart_pace) =
        restart_settings(flags, container.restart, container.restart_pace)?;
    apply_resources(flags, task)?;
    task.max_per_node = flags.replicas_max_per_node.unwrap_or(task.max_per_node);
    Ok(())
}

/// A capability is added, dropped or at its default, and each flag moves it by one step. `RESET` empties a list.
fn apply_capabilities(flags: &ServiceFlags, container: &mut ContainerSpec) {
    if flags.cap_add.is_empty() && flags.cap_drop.is_empty() {
        return;
    }
    let [mut added, mut dropped, mut to_add, mut to_drop] = [
        &container.cap_add,
        &container.cap_drop,
        &flags.cap_add,
        &flags.cap_drop,
    ]
    .map(|names| BTreeSet::from_iter(names.iter().map(|name| capability(name))));
    if to_add.remove("RESET") {
        added.clear();
    }
    if to_drop.remove("RESET") {
        dropped.clear();
    }
    for name in to_drop.difference(&to_add) {
        if !added.remove(name) {
            dropped.insert(name.clone());
        }
    }
    for name in to_add {
        if !dropped.remove(&name) {
            added.insert(name);
        }
    }
    [container.cap_add, container.cap_drop] = [added, dropped].map(|names| {
        if names.contains("ALL") {
            vec!["ALL".to_owned()]
        } else {
            Vec::from_iter(names)
        }
    });
}

fn capability(name: &str) -> String {
    let name = name.trim().to_uppercase();
    if name.starts_with("CAP_") || name == "ALL" || name == "RESET" {
        name
    } else {
        format!("CAP_{name}")
    }
}

/// Overlays the given health check fields on the existing ones, unless either check is disabled.
fn merge_healthcheck(current: Option<Healthcheck>, given: Healthcheck) -> Healthcheck {
    let is_off = |check: &Healthcheck| check.test == ["NONE"];
    let current = match current {
        Some(current) if !is_off(&current) && !is_off(&given) => current,
        _ => return given,
    };
    Healthcheck {
        test: match given.test.is_empty() {
            true => current.test,
            false => given.test,
        },
        interval: given.interval.or(current.interval),
        timeout: given.timeout.or(current.timeout),
        start_period: given.start_period.or(current.start_period),
        start_interval: given.start_interval.or(current.start_interval),
        retries: given.retries.or(current.retries),
    }
}

fn parse_duration_flag(flag: &str, text: Option<&str>) -> Result<Option<Duration>> {
    text.map(|text| units::parse_duration(text).context(|| format!("`--{flag}`")))
        .transpose()
}

fn restart_settings(
    flags: &ServiceFlags,
    policy: RestartPolicy,
    timing: RestartTiming,
) -> Result<(RestartPolicy, RestartTiming)> {
    let policy = match flags.restart_condition {
        None => policy,
        Some(RestartCondition::None) => RestartPolicy::No,
        Some(RestartCondition::OnFailure) => RestartPolicy::OnFailure { max_retries: None },
        Some(RestartCondition::Any) => RestartPolicy::Always,
    };
    let window = parse_duration_flag("restart-window", flags.restart_window.as_deref())?;
    let timing = RestartTiming {
        delay: parse_duration_flag("restart-delay", flags.restart_delay.as_deref())?
            .or(timing.delay),
        window: match window {
            Some(window) => Some(window).filter(|window| !window.is_zero()),
            None => timing.window,
        },
        max_attempts: match flags.restart_max_attempts {
            Some(attempts) => Some(attempts).filter(|attempts| *attempts > 0),
            None => timing.max_attempts,
        },
    };
    Ok((policy, timing))
}

fn apply_resources(flags: &ServiceFlags, task: &mut TaskSpec) -> Result<()> {
    let (limits, reservation) = (&mut task.container.resources, &mut task.reservation);
    for (flag, value, current) in [
        ("limit-cpu", &flags.limit_cpu, &mut limits.nano_cpus),
        (
            "reserve-cpu",
            &flags.reserve_cpu,
            &mut reservation.nano_cpus,
        ),
    ] {
        match value.as_deref() {
            None => {}
            Some("0") => *current = None,
            Some(text) => *current = Some(limits::cpus(text).context(|| format!("`--{flag}`"))?),
        }
    }
    for (flag, value, current) in [
        (
            "limit-memory",
            &flags.limit_memory,
            &mut limits.memory_bytes,
        ),
        (
            "reserve-memory",
            &flags.reserve_memory,
            &mut reservation.memory_bytes,
        ),
    ] {
        if let Some(bytes) = limits::size(flag, value.as_deref())? {
            *current = Some(bytes).filter(|bytes| *bytes > 0);
        }
    }
    if let Some(pids) = flags.limit_pids {
        limits.pids = Some(i64::from(pids)).filter(|pids| *pids > 0);
    }
    Ok(())
}

fn apply_policy(
    prefix: &str,
    given: PolicyFlags<'_>,
    current: &mut Option<UpdatePolicy>,
) -> Result<()> {
    let flag_name = |flag: &str| format!("{prefix}-{flag}");
    let mut policy = current.clone().unwrap_or_else(default_policy);
    let before = policy.clone();
    policy.parallelism = given.parallelism.unwrap_or(policy.parallelism);
    policy.delay = parse_duration_flag(&flag_name("delay"), given.delay)?.unwrap_or(policy.delay);
    policy.monitor =
        parse_duration_flag(&flag_name("monitor"), given.monitor)?.unwrap_or(policy.monitor);
    if let Some(action) = given.failure_action {
        policy.on_failure = match action {
            flags::FailureAction::Pause => FailureAction::Pause,
            flags::FailureAction::Continue => FailureAction::Continue,
            flags::FailureAction::Rollback => FailureAction::Rollback,
        };
    }
    if let Some(ratio) = given.max_failure_ratio {
        if !(0.0..=1.0).contains(&ratio) {
            return Err(Error::invalid(format!(
                "`--{}` must be between 0 and 1, got {ratio}",
                flag_name("max-failure-ratio")
            )));
        }
        policy.max_failure_ratio = ratio;
    }
    if let Some(order) = given.order {
        policy.start_first = order == Order::StartFirst;
    }
    if policy != before {
        *current = Some(policy);
    }
    Ok(())
}
