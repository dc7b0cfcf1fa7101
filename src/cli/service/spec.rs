//! What the flags of `service create` and `service update` mean: a service changed as they say. Pure.

use std::time::Duration;

use orc_base::{Context, Error, Result, units, words};
use orc_host::container::{RestartPolicy, RestartTiming};
use orc_host::image::Healthcheck;
use orc_host::swarm::{
    FailureAction, Resolution, ServiceMode, ServiceSpec, TaskSpec, UpdatePolicy,
};
use orc_spec::flags::{env, limits};

use crate::service::flags::{self, Condition, EndpointMode, Order, Policy, ServiceFlags};

/// How tasks are replaced when nobody says: one after the other.
fn usual_policy() -> UpdatePolicy {
    UpdatePolicy {
        parallelism: 1,
        ..UpdatePolicy::default()
    }
}

/// Makes `spec` what `flags` ask for; what they do not name stays.
pub(crate) fn apply(flags: &ServiceFlags, spec: &mut ServiceSpec) -> Result<()> {
    let isolation = flags.isolation.as_deref().unwrap_or_default();
    if !matches!(isolation, "" | "default") {
        return Err(Error::unsupported(format!(
            "`--isolation {isolation}` is not supported: other isolation modes exist only on Windows"
        )));
    }
    spec.mode = mode(flags, spec.mode)?;
    if let Some(mode) = flags.endpoint_mode {
        spec.resolution = match mode {
            EndpointMode::Vip => Resolution::Vip,
            EndpointMode::Dnsrr => Resolution::Dnsrr,
        };
    }
    task(flags, &mut spec.task)?;
    policy("update", flags.update.policy(), &mut spec.update)?;
    policy("rollback", flags.rollback.policy(), &mut spec.rollback)
}

fn mode(flags: &ServiceFlags, mode: ServiceMode) -> Result<ServiceMode> {
    let misplaced = |flag: &str, modes: &str| {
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
            // Unless somebody said otherwise, all run at once.
            let usual = if concurrent == completions {
                replicas.unwrap_or(completions)
            } else {
                concurrent
            };
            Ok(ServiceMode::ReplicatedJob {
                concurrent: limit.unwrap_or(usual),
                completions: replicas.unwrap_or(completions),
            })
        }
        (_, Some(_), _) => misplaced("replicas", "replicated or replicated-job"),
        (_, None, Some(_)) => misplaced("max-concurrent", "replicated-job"),
    }
}

fn task(flags: &ServiceFlags, task: &mut TaskSpec) -> Result<()> {
    let container = &mut task.container;
    let replace = |typed: &Option<String>, held: &mut Option<String>| {
        if let Some(typed) = typed {
            *held = Some(typed.clone()).filter(|text| !text.is_empty());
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
    if let Some(period) = duration("stop-grace-period", flags.stop_grace_period.as_deref())? {
        container.stop_timeout = Some(period);
    }
    for name in &flags.cap_add {
        container.cap_drop.retain(|dropped| dropped != name);
        put(&mut container.cap_add, name);
    }
    for name in &flags.cap_drop {
        container.cap_add.retain(|added| added != name);
        put(&mut container.cap_drop, name);
    }
    if let Some(driver) = &flags.log_driver {
        container.log.driver.clone_from(driver);
        container.log.options.clear();
    }
    let options = env::pairs("log option", &flags.log_opt)?;
    container.log.options.extend(options);
    if let Some(adjustment) = flags.oom_score_adj {
        container.oom_score_adj = Some(adjustment).filter(|adjustment| *adjustment != 0);
    }
    if let Some(check) = flags.health.check()? {
        container.healthcheck = Some(merged(container.healthcheck.take(), check));
    }
    (container.restart, container.restart_pace) =
        restart(flags, container.restart, container.restart_pace)?;
    resources(flags, task)?;
    task.max_per_node = flags.replicas_max_per_node.unwrap_or(task.max_per_node);
    Ok(())
}

fn put(list: &mut Vec<String>, name: &str) {
    if !list.iter().any(|held| held == name) {
        list.push(name.to_owned());
    }
}

/// What is not said of a health check stays, unless there is none any more.
fn merged(held: Option<Healthcheck>, said: Healthcheck) -> Healthcheck {
    let is_off = |check: &Healthcheck| check.test == ["NONE"];
    let held = match held {
        Some(held) if !is_off(&held) && !is_off(&said) => held,
        _ => return said,
    };
    Healthcheck {
        test: match said.test.is_empty() {
            true => held.test,
            false => said.test,
        },
        interval: said.interval.or(held.interval),
        timeout: said.timeout.or(held.timeout),
        start_period: said.start_period.or(held.start_period),
        start_interval: said.start_interval.or(held.start_interval),
        retries: said.retries.or(held.retries),
    }
}

fn duration(flag: &str, text: Option<&str>) -> Result<Option<Duration>> {
    text.map(|text| units::parse_duration(text).context(|| format!("`--{flag}`")))
        .transpose()
}

fn restart(
    flags: &ServiceFlags,
    policy: RestartPolicy,
    pace: RestartTiming,
) -> Result<(RestartPolicy, RestartTiming)> {
    let policy = match flags.restart_condition {
        None => policy,
        Some(Condition::None) => RestartPolicy::No,
        Some(Condition::OnFailure) => RestartPolicy::OnFailure { max_retries: None },
        Some(Condition::Any) => RestartPolicy::Always,
    };
    let window = duration("restart-window", flags.restart_window.as_deref())?;
    let pace = RestartTiming {
        delay: duration("restart-delay", flags.restart_delay.as_deref())?.or(pace.delay),
        window: match window {
            Some(window) => Some(window).filter(|window| !window.is_zero()),
            None => pace.window,
        },
        max_attempts: match flags.restart_max_attempts {
            Some(attempts) => Some(attempts).filter(|attempts| *attempts > 0),
            None => pace.max_attempts,
        },
    };
    Ok((policy, pace))
}

fn resources(flags: &ServiceFlags, task: &mut TaskSpec) -> Result<()> {
    let (limits, reservation) = (&mut task.container.resources, &mut task.reservation);
    for (flag, typed, held) in [
        ("limit-cpu", &flags.limit_cpu, &mut limits.nano_cpus),
        (
            "reserve-cpu",
            &flags.reserve_cpu,
            &mut reservation.nano_cpus,
        ),
    ] {
        match typed.as_deref() {
            None => {}
            Some("0") => *held = None,
            Some(text) => *held = Some(limits::cpus(text).context(|| format!("`--{flag}`"))?),
        }
    }
    for (flag, typed, held) in [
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
        if let Some(bytes) = limits::size(flag, typed.as_deref())? {
            *held = Some(bytes).filter(|bytes| *bytes > 0);
        }
    }
    if let Some(pids) = flags.limit_pids {
        limits.pids = Some(i64::from(pids)).filter(|pids| *pids > 0);
    }
    Ok(())
}

fn policy(way: &str, typed: Policy<'_>, held: &mut Option<UpdatePolicy>) -> Result<()> {
    let named = |flag: &str| format!("{way}-{flag}");
    let mut policy = held.clone().unwrap_or_else(usual_policy);
    let before = policy.clone();
    policy.parallelism = typed.parallelism.unwrap_or(policy.parallelism);
    policy.delay = duration(&named("delay"), typed.delay)?.unwrap_or(policy.delay);
    policy.monitor = duration(&named("monitor"), typed.monitor)?.unwrap_or(policy.monitor);
    if let Some(action) = typed.failure_action {
        policy.on_failure = match action {
            flags::FailureAction::Pause => FailureAction::Pause,
            flags::FailureAction::Continue => FailureAction::Continue,
            flags::FailureAction::Rollback => FailureAction::Rollback,
        };
    }
    if let Some(ratio) = typed.max_failure_ratio {
        if !(0.0..=1.0).contains(&ratio) {
            return Err(Error::invalid(format!(
                "`--{}` must be between 0 and 1, got {ratio}",
                named("max-failure-ratio")
            )));
        }
        policy.max_failure_ratio = ratio;
    }
    if let Some(order) = typed.order {
        policy.start_first = order == Order::StartFirst;
    }
    if policy != before {
        *held = Some(policy);
    }
    Ok(())
}
