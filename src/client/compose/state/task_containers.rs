//! Presents a cluster's tasks as the containers of a Compose project, with the names and labels
//! that they would have on one host.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use orc_base::Time;
use orc_base::clock::{Clock, SystemClock};
use orc_base::schedule::Schedule;
use orc_host::Host;
use orc_host::container::restarts::Restarts;
use orc_host::container::{Container, Details, Exit, RestartPolicy, SCHEDULE_LABEL, State};
use orc_host::network::{Port, PublishedPort};
use orc_host::swarm::{STACK_IMAGE, Service, ServiceMode, Task, TaskState};

use crate::state::deployed::{Deployed, STOPPED, is_stopped, start_error};
use crate::state::labels;

/// After this time, a container is described by what its node last reported.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_INSPECTIONS: usize = 16;

/// One container per replica. A replica that is pending or stopped has an empty ID.
pub fn from_deployed(deployed: &Deployed) -> Vec<Container> {
    let mut all = Vec::new();
    for service in &deployed.services {
        let replicas = deployed.replicas(service);
        let stopped = service
            .spec
            .labels
            .get(STOPPED)
            .filter(|_| replicas.is_empty());
        for number in 1..=stopped
            .and_then(|count| count.parse::<u16>().ok())
            .unwrap_or(0)
        {
            all.push(stopped_replica(deployed, service, number.into()));
        }
        if let ServiceMode::ReplicatedJob { completions, .. } = service.spec.mode
            && service.spec.is_scheduled()
            && replicas.is_empty()
        {
            all.extend((1..=completions).map(|number| Container {
                state: State::Created { exit: None },
                ..stopped_replica(deployed, service, number)
            }));
        }
        all.extend(
            replicas
                .iter()
                .map(|task| from_task(deployed, service, task)),
        );
    }
    all
}

/// Completes the containers of [`from_deployed`] with what their nodes know.
pub async fn inspect_all(host: &dyn Host, containers: Vec<Container>) -> Vec<Container> {
    let inspections = stream::iter(containers).map(|container| inspect(host, container));
    inspections.buffered(MAX_INSPECTIONS).collect().await
}

/// Like [`inspect_all`], for one container.
pub async fn inspect(host: &dyn Host, reported: Container) -> Container {
    if reported.id.is_empty() {
        return reported;
    }
    let inspection = tokio::time::timeout(INSPECT_TIMEOUT, host.inspect_container(&reported.id));
    let Ok(Ok(mut found)) = inspection.await else {
        return reported;
    };
    // The node agent restarts a task's container, so its engine only sees that it exited.
    if let (State::Exited { exit }, State::Running { .. } | State::Restarting { .. }) =
        (&found.state, &reported.state)
        && !(exit.code == 0 && matches!(reported.spec.restart, RestartPolicy::OnFailure { .. }))
        && reported.spec.restart != RestartPolicy::No
    {
        found.state = State::Restarting { exit: exit.clone() };
    }
    found.labels.extend(reported.labels);
    found.details.is_scheduled = reported.details.is_scheduled;
    found.details.next_run = reported.details.next_run;
    found.details.restarts = reported.details.restarts;
    found.spec.image = reported.spec.image;
    found.spec.restart = reported.spec.restart;
    Container {
        name: reported.name,
        published: reported.published,
        ..found
    }
}

/// A task's container, as far as the managers know it.
pub fn from_task(deployed: &Deployed, service: &Service, task: &Task) -> Container {
    let number = if task.slot > 0 {
        task.slot
    } else {
        let replicas = deployed.replicas(service);
        replicas
            .iter()
            .take_while(|other| other.node != task.node)
            .count() as u64
            + 1
    };
    let mut container = stopped_replica(deployed, service, number);
    let exit = Exit {
        code: task.exit_code.unwrap_or_default(),
        error: Some(task.error.clone()).filter(|text| !text.is_empty()),
        oom_killed: false,
        started_at: None,
        finished_at: task.since,
    };
    container.created = task.created;
    container.details.restarts = restarts(deployed, task);
    if let Some(error) = start_error(task) {
        let exit = Some(Exit {
            error: Some(error.to_owned()),
            ..exit
        });
        container.state = State::Created { exit };
        return container;
    }
    container.state = match task.state {
        TaskState::Starting if task.exit_code.is_some() => State::Restarting { exit },
        TaskState::Starting | TaskState::Running => State::Running {
            pid: 0,
            started_at: task.since,
        },
        TaskState::Pending | TaskState::Assigned | TaskState::Preparing | TaskState::Rejected => {
            State::Created {
                exit: exit.error.is_some().then_some(exit),
            }
        }
        _ => State::Exited { exit },
    };
    // A pending task that has a container is on a node that does not respond.
    if task.state != TaskState::Pending {
        container.id.clone_from(&task.container);
    }
    let ports = service
        .ports
        .iter()
        .filter(|port| !port.on_host)
        .chain(&task.ports);
    let published = ports.flat_map(|port| {
        let both = || vec![Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
        let addresses = port.address().map_or_else(both, |address| vec![address]);
        addresses.into_iter().filter_map(move |host_ip| {
            Some(PublishedPort {
                port: Port {
                    number: port.target,
                    protocol: port.protocol,
                },
                host_ip,
                host_port: port.published?,
            })
        })
    });
    container.published = published.collect();
    container
}

/// The run before a task's last restart is listed as a task of its own, named `TASK/RESTARTS`.
fn restarts(deployed: &Deployed, task: &Task) -> Option<Restarts> {
    deployed.tasks.iter().find_map(|run| {
        let exit_code = run.exit_code.filter(|_| run.service == task.service)?;
        let count = run.name.strip_prefix(&task.name)?.strip_prefix('/')?;
        Some(Restarts {
            count: count.parse().ok().filter(|count: &u32| *count > 0)?,
            exit_code,
            oom_killed: false,
            // A run that could not start has no start time.
            run_time: if run.created == Time::EPOCH {
                Duration::ZERO
            } else {
                run.since.since(run.created)
            },
        })
    })
}

/// An `@every` interval counts from the last run.
fn next_run(deployed: &Deployed, service: &Service) -> Option<Time> {
    let label = service
        .spec
        .labels
        .get(SCHEDULE_LABEL)
        .filter(|_| !is_stopped(service));
    let schedule: Schedule = label?.parse().ok()?;
    let last = deployed
        .tasks
        .iter()
        .find(|task| task.service == service.id);
    if let Some(waiting) = last.filter(|task| task.state == TaskState::Pending) {
        return Some(waiting.created);
    }
    let (since, now) = (
        last.map_or(service.created, |task| task.created),
        SystemClock.now(),
    );
    schedule.next(schedule.latest(since, now).unwrap_or(since))
}

pub(crate) fn stopped_replica(deployed: &Deployed, service: &Service, number: u64) -> Container {
    let (project, key) = (&deployed.project, deployed.key(&service.spec.name));
    let (key, name, one_off) = match deployed.one_off(service) {
        Some((origin, _)) => (origin, format!("{project}-{key}"), "True"),
        None => (key, format!("{project}-{key}-{number}"), "False"),
    };
    let mut spec = service.spec.task.container.clone();
    if let Some(image) = service
        .spec
        .labels
        .get(STACK_IMAGE)
        .filter(|_| service.parent_service().is_none())
    {
        spec.image.clone_from(image);
    }
    let labels = BTreeMap::from([
        (labels::PROJECT.to_owned(), project.clone()),
        (labels::SERVICE.to_owned(), key.to_owned()),
        (labels::CONTAINER_NUMBER.to_owned(), number.to_string()),
        (labels::ONE_OFF.to_owned(), one_off.to_owned()),
    ]);
    let exit = Exit {
        code: 0,
        error: None,
        oom_killed: false,
        started_at: None,
        finished_at: service.updated,
    };
    let args = spec
        .entrypoint
        .iter()
        .chain(&spec.command)
        .flatten()
        .cloned()
        .collect();
    Container {
        id: String::new(),
        name,
        spec,
        created: service.created,
        image_id: String::new(),
        args,
        env: Vec::new(),
        working_dir: String::new(),
        labels,
        healthcheck: None,
        stop_signal: String::new(),
        hostname: String::new(),
        details: Details {
            is_scheduled: service.spec.is_scheduled(),
            next_run: next_run(deployed, service),
            ..Details::default()
        },
        state: State::Exited { exit },
        health: None,
        restart_count: 0,
        mounts: Vec::new(),
        endpoints: Vec::new(),
        published: Vec::new(),
        log_path: String::new(),
        cgroup: String::new(),
    }
}
