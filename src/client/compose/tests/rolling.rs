//! Rolling updates in batches: golden plans and the handling of failed replicas.

use orc_host::Containers as _;
use orc_host::container::HealthStatus;
use orc_host::fake::FakeHost;

use super::support::{
    assert_plan, fake_host, observed_state, plan_and_apply, plan_of, project, project_up, up,
};
use crate::converge::{NoopObserver, converge, converge_with_providers};
use crate::plan::{Goal, Plan, Recreate, Up, plan};
use crate::provider::NoProgramRunner;

/// A service with three replicas and `update` as its `update_config`.
fn rolling_service(update: &str, command: &str) -> String {
    format!(
        "
services:
  web:
    image: busybox
    command: {command}
    stop_grace_period: 0s
    deploy: {{replicas: 3, update_config: {{{update}}}}}
"
    )
}

/// Deploys the service, then plans a change of its command.
async fn plan_update(host: &FakeHost, update: &str) -> Plan {
    project_up(host, &rolling_service(update, "sleep 1")).await;
    let project = project(&rolling_service(update, "sleep 2"));
    plan_of(host, &project, &up()).await.unwrap()
}

#[tokio::test]
async fn updates_one_replica_at_a_time_by_default() {
    let host = fake_host();
    let plan = plan_update(&host, "").await;
    assert_plan(
        &plan,
        "
        0 create <id>_demo-web-1  (configuration changed)
        1 stop demo-web-1  (configuration changed)  after 0
        2 remove demo-web-1  (configuration changed)  after 1
        3 rename <id>_demo-web-1 to demo-web-1  (replaces the old container)  after 2
        4 start demo-web-1  (configuration changed)  after 3
        5 wait for demo-web-1: ready for 5s  (update of web, 1 of 3)  after 4
        6 create <id>_demo-web-2  (configuration changed)  after 5
        7 stop demo-web-2  (configuration changed)  after 6
        8 remove demo-web-2  (configuration changed)  after 7
        9 rename <id>_demo-web-2 to demo-web-2  (replaces the old container)  after 8
        10 start demo-web-2  (configuration changed)  after 9
        11 wait for demo-web-2: ready for 5s  (update of web, 2 of 3)  after 10
        12 create <id>_demo-web-3  (configuration changed)  after 11
        13 stop demo-web-3  (configuration changed)  after 12
        14 remove demo-web-3  (configuration changed)  after 13
        15 rename <id>_demo-web-3 to demo-web-3  (replaces the old container)  after 14
        16 start demo-web-3  (configuration changed)  after 15
        17 wait for demo-web-3: ready for 5s  (update of web, 3 of 3)  after 16
        ",
    );
}

#[tokio::test]
async fn batches_are_separated_by_delay() {
    let host = fake_host();
    let plan = plan_update(&host, "parallelism: 2, delay: 10s, monitor: 1s").await;
    assert_plan(
        &plan,
        "
        0 create <id>_demo-web-1  (configuration changed)
        1 stop demo-web-1  (configuration changed)  after 0
        2 remove demo-web-1  (configuration changed)  after 1
        3 rename <id>_demo-web-1 to demo-web-1  (replaces the old container)  after 2
        4 start demo-web-1  (configuration changed)  after 3
        5 wait for demo-web-1: ready for 1s  (update of web, 1 of 3)  after 4
        6 create <id>_demo-web-2  (configuration changed)
        7 stop demo-web-2  (configuration changed)  after 6
        8 remove demo-web-2  (configuration changed)  after 7
        9 rename <id>_demo-web-2 to demo-web-2  (replaces the old container)  after 8
        10 start demo-web-2  (configuration changed)  after 9
        11 wait for demo-web-2: ready for 1s  (update of web, 2 of 3)  after 10
        12 wait 10s  (update of web)  after 5 11
        13 create <id>_demo-web-3  (configuration changed)  after 12
        14 stop demo-web-3  (configuration changed)  after 13
        15 remove demo-web-3  (configuration changed)  after 14
        16 rename <id>_demo-web-3 to demo-web-3  (replaces the old container)  after 15
        17 start demo-web-3  (configuration changed)  after 16
        18 wait for demo-web-3: ready for 1s  (update of web, 3 of 3)  after 17
        ",
    );
}

#[tokio::test]
async fn parallelism_zero_updates_all_at_once() {
    let host = fake_host();
    let plan = plan_update(&host, "parallelism: 0, monitor: 1s").await;
    let steps = plan.operations().iter();
    let waits: Vec<_> = steps
        .filter(|step| step.action.verb() == "create")
        .map(|step| step.after.len())
        .collect();
    assert_eq!(waits, [0, 0, 0]);
}

/// A service with one replica and `order: start-first`. `more` is appended to the file.
fn start_first_service(command: &str, more: &str) -> String {
    format!(
        "
services:
  web:
    image: busybox
    command: {command}
    stop_grace_period: 0s
    deploy: {{update_config: {{order: start-first, monitor: 50ms}}}}
{more}"
    )
}

/// Renders a plan with the random container IDs replaced by `<id>`.
fn redact_ids(plan: &Plan, observed: &crate::state::observe::Observed) -> String {
    let mut text = plan.to_string();
    for container in &observed.containers {
        text = text.replace(&container.id[..12], "<id>");
    }
    text
}

fn trimmed_lines(text: &str) -> Vec<&str> {
    let lines = text.lines().map(str::trim);
    lines.filter(|line| !line.is_empty()).collect()
}

#[tokio::test]
async fn start_first_replacement_takes_over_the_name() {
    let host = fake_host();
    project_up(&host, &start_first_service("sleep 1", "")).await;
    let project = project(&start_first_service("sleep 2", ""));
    let before = observed_state(&host, &project).await;
    let plan = plan(&project, &before, &up()).unwrap();
    assert_eq!(
        trimmed_lines(&redact_ids(&plan, &before)),
        trimmed_lines(
            "
        0 create <id>_demo-web-1  (configuration changed)
        1 start <id>_demo-web-1  (configuration changed)  after 0
        2 wait for <id>_demo-web-1: ready for 50ms  (update of web, 1 of 1)  after 1
        3 stop demo-web-1  (configuration changed)  after 2
        4 remove demo-web-1  (configuration changed)  after 3
        5 rename <id>_demo-web-1 to demo-web-1  (replaces the old container)  after 4
        "
        )
    );
    converge(&plan, &host, &NoopObserver).await.unwrap();
    let after = observed_state(&host, &project).await;
    let names: Vec<_> = after
        .containers
        .iter()
        .map(|container| &container.name)
        .collect();
    assert_eq!(names, ["demo-web-1"]);
    assert_ne!(after.containers[0].id, before.containers[0].id);
    let aliases = &after.containers[0].spec.networks[0].aliases;
    assert_eq!(aliases, &["web", "demo-web-1"]);
    assert_plan(&plan_of(&host, &project, &up()).await.unwrap(), "");
}

#[tokio::test]
async fn start_first_falls_back_to_stop_first_with_a_warning() {
    for (more, reason) in [
        (
            "    ports: ['8080:80']\n",
            "both would publish host port 8080",
        ),
        (
            "    network_mode: host\n",
            "both would use the host network",
        ),
        (
            "    mac_address: 02:00:00:00:00:01\n",
            "both would have the same address",
        ),
        (
            "    networks: {default: {ipv4_address: 10.9.0.7}}\nnetworks: {default: {ipam: {config: [{subnet: 10.9.0.0/24}]}}}\n",
            "both would have the same address",
        ),
        (
            "    networks: {default: {ipv6_address: 'fd00:7::9'}}\nnetworks: {default: {enable_ipv6: true, ipam: {config: [{subnet: 10.9.0.0/24}, {subnet: 'fd00:7::/64'}]}}}\n",
            "both would have the same address",
        ),
        (
            "  side: {image: busybox, command: sleep 1, network_mode: 'service:web'}\n",
            "side shares a namespace with it",
        ),
    ] {
        let host = fake_host();
        project_up(&host, &start_first_service("sleep 1", more)).await;
        let project = project(&start_first_service("sleep 2", more));
        let plan = plan_of(&host, &project, &up()).await.unwrap();
        assert_eq!(plan.operations()[1].action.verb(), "stop", "{plan}");
        assert_eq!(
            plan.warnings,
            [format!(
                "service web: stopping the old container before starting the new one, although `order` is start-first: {reason}"
            )]
        );
    }
    // A port range with room for both containers allows start-first.
    let host = fake_host();
    let more = "    ports: ['8080-8090:80']\n";
    project_up(&host, &start_first_service("sleep 1", more)).await;
    let project = project(&start_first_service("sleep 2", more));
    let plan = plan_of(&host, &project, &up()).await.unwrap();
    assert_eq!(plan.operations()[0].action.verb(), "create", "{plan}");
    assert!(plan.warnings.is_empty(), "{:?}", plan.warnings);
}

#[tokio::test]
async fn update_waits_for_healthcheck() {
    let host = fake_host();
    let checked = "    healthcheck: {test: 'true'}\n";
    let text = |command: &str| {
        rolling_service("", command).replace("    deploy", &format!("{checked}    deploy"))
    };
    project_up(&host, &text("sleep 1")).await;
    let project = project(&text("sleep 2"));
    let plan = plan_of(&host, &project, &up()).await.unwrap();
    assert_eq!(
        plan.operations()[5].to_string(),
        "wait for demo-web-1: ready  (update of web, 1 of 3)"
    );
    // The second replica is updated only after the first is healthy.
    let watcher = host.clone();
    let unhealthy = async move {
        loop {
            let web = watcher.inspect_container("demo-web-1").await;
            let new =
                web.is_ok_and(|web| web.state.is_running() && web.args.contains(&"2".to_owned()));
            if new {
                break;
            }
            tokio::task::yield_now().await;
        }
        let status = HealthStatus::Unhealthy;
        watcher.set_health("demo-web-1", status).unwrap();
    };
    let (result, ()) = tokio::join!(converge(&plan, &host, &NoopObserver), unhealthy);
    let error = result.unwrap_err().to_string();
    assert!(
        error.starts_with("update of web, 1 of 3: demo-web-1 is unhealthy"),
        "{error}"
    );
    assert!(!host.calls().iter().any(|call| call == "stop demo-web-2"));
}

#[tokio::test]
async fn paused_update_resumes_on_next_up() {
    let host = fake_host();
    project_up(&host, &rolling_service("monitor: 10ms", "sleep 1")).await;
    let broken = project(&rolling_service("monitor: 10ms", "'false'"));
    let error = plan_and_apply(&host, &broken, &up())
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.starts_with("update of web, 1 of 3: demo-web-1 exited with code 1"),
        "{error}"
    );
    let running = observed_state(&host, &broken).await;
    let running = running.containers.iter();
    let running: Vec<_> = running
        .filter(|container| container.state.is_running())
        .map(|container| container.name.as_str())
        .collect();
    assert_eq!(running, ["demo-web-2", "demo-web-3"]);
    // On a retry, the replica that was already updated must become ready before the others are touched.
    let plan = plan_of(&host, &broken, &up()).await.unwrap();
    let lines: Vec<String> = plan
        .operations()
        .iter()
        .filter(|step| step.action.verb() != "create")
        .take(3)
        .map(ToString::to_string)
        .collect();
    assert_eq!(
        lines,
        [
            "start demo-web-1  (not running)",
            "wait for demo-web-1: ready for 10ms  (resuming update of web)",
            "stop demo-web-2  (configuration changed)",
        ]
    );
    assert_eq!(plan.operations()[2].after, [1]);
    let good = project(&rolling_service("monitor: 10ms", "sleep 3"));
    plan_and_apply(&host, &good, &up()).await.unwrap();
    assert_plan(&plan_of(&host, &good, &up()).await.unwrap(), "");
}

#[tokio::test]
async fn failed_start_first_replacement_is_removed() {
    for command in ["'false'", "/bin/nope"] {
        let host = fake_host();
        project_up(&host, &start_first_service("sleep 1", "")).await;
        let before = observed_state(&host, &project(&start_first_service("sleep 1", ""))).await;
        let broken = project(&start_first_service(command, ""));
        plan_and_apply(&host, &broken, &up()).await.unwrap_err();
        let after = observed_state(&host, &broken).await;
        assert_eq!(after.containers.len(), 1, "{command}");
        assert_eq!(after.containers[0].id, before.containers[0].id);
        assert!(after.containers[0].state.is_running());
    }
}

#[tokio::test]
async fn failure_action_continue_updates_remaining_replicas() {
    let host = fake_host();
    let update = "failure_action: continue, monitor: 10ms";
    project_up(&host, &rolling_service(update, "sleep 1")).await;
    let broken = project(&rolling_service(update, "/bin/nope"));
    plan_and_apply(&host, &broken, &up()).await.unwrap();
    let after = observed_state(&host, &broken).await;
    let hash = &broken.services["web"].hash;
    let label = |container: &orc_host::container::Container| {
        container.labels[crate::state::labels::CONFIG_HASH].clone()
    };
    assert!(
        after
            .containers
            .iter()
            .all(|container| label(container) == *hash)
    );

    // With start-first, the old container keeps running.
    let host = fake_host();
    let text = |command: &str| {
        start_first_service(command, "").replace("order:", "failure_action: continue, order:")
    };
    project_up(&host, &text("sleep 1")).await;
    plan_and_apply(&host, &project(&text("'false'")), &up())
        .await
        .unwrap();
    let after = observed_state(&host, &project(&text("'false'"))).await;
    assert_eq!(after.containers.len(), 1);
    assert!(after.containers[0].state.is_running());
}

#[tokio::test]
async fn max_failure_ratio_tolerates_failures() {
    for (ratio, replaced) in [("0.34", 2), ("0.3", 1), ("0.7", 3)] {
        let host = fake_host();
        let update = format!("monitor: 10ms, max_failure_ratio: {ratio}");
        project_up(&host, &rolling_service(&update, "sleep 1")).await;
        let broken = project(&rolling_service(&update, "'false'"));
        let error = plan_and_apply(&host, &broken, &up())
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with(&format!("update of web, {replaced} of 3: ")),
            "{ratio}: {error}"
        );
    }
}

#[tokio::test]
async fn failure_requests_rollback_to_previous_hash() {
    let host = fake_host();
    let update = "failure_action: rollback, monitor: 10ms";
    let good = project_up(&host, &rolling_service(update, "sleep 1")).await;
    let broken = project(&rolling_service(update, "'false'"));
    let plan = plan_of(&host, &broken, &up()).await.unwrap();
    let outcome = converge_with_providers(&plan, &host, &NoProgramRunner, &NoopObserver).await;
    assert!(outcome.result.is_err());
    let hash = good.services["web"].hash.clone();
    assert_eq!(outcome.rollbacks, [("web".to_owned(), Some(hash))]);
}

#[tokio::test]
async fn rollback_uses_rollback_config() {
    let host = fake_host();
    let with = |command: &str, rollback: &str| {
        rolling_service("parallelism: 0", command).replace(
            "update_config",
            &format!("rollback_config: {{{rollback}}}, update_config"),
        )
    };
    project_up(&host, &with("sleep 1", "")).await;
    let rollback = Goal::Up(Up {
        rollback: true,
        recreate: Recreate::Force,
        ..Up::default()
    });
    for (config, waits) in [("parallelism: 2, monitor: 7s", 2), ("", 1)] {
        let project = project(&with("sleep 1", config));
        let plan = plan_of(&host, &project, &rollback).await.unwrap();
        let unblocked = plan.operations().iter();
        let unblocked =
            unblocked.filter(|step| step.action.verb() == "create" && step.after.is_empty());
        assert_eq!(unblocked.count(), waits, "{plan}");
    }
}

#[tokio::test]
async fn invalid_deploy_values_are_rejected() {
    for (deploy, error) in [
        (
            "update_config: {failure_action: explode}",
            "service web: deploy.update_config: failure_action: invalid value `explode`: use pause, continue or rollback",
        ),
        (
            "rollback_config: {failure_action: rollback}",
            "service web: deploy.rollback_config: failure_action: invalid value `rollback`: use pause, continue",
        ),
        (
            "update_config: {max_failure_ratio: 1.5}",
            "service web: deploy.update_config: max_failure_ratio: must be between 0 and 1, not `1.5`",
        ),
        (
            "mode: everywhere",
            "service web: deploy.mode: invalid value `everywhere`: use replicated, global, replicated-job or global-job",
        ),
    ] {
        let host = fake_host();
        let project = project(&format!(
            "services: {{web: {{image: busybox, deploy: {{{deploy}}}}}}}"
        ));
        let actual = plan_of(&host, &project, &up()).await.unwrap_err();
        assert_eq!(actual.to_string(), error);
    }
}

#[tokio::test]
async fn interrupted_update_is_completed() {
    let host = fake_host();
    project_up(&host, &start_first_service("sleep 1", "")).await;
    let project = project(&start_first_service("sleep 2", ""));
    let before = observed_state(&host, &project).await;
    let plan = plan(&project, &before, &up()).unwrap();
    // Simulate a crash after the new container has started.
    let old = &before.containers[0];
    let spec = plan
        .operations()
        .iter()
        .find_map(|step| match &step.action {
            crate::plan::Action::CreateContainer { spec, .. } => Some(spec),
            _ => None,
        });
    let name = format!("{}_demo-web-1", &old.id[..12]);
    host.create_container(Some(&name), spec.unwrap())
        .await
        .unwrap();
    host.start_container(&name).await.unwrap();
    let plan = plan_of(&host, &project, &up()).await.unwrap();
    assert_eq!(
        trimmed_lines(&redact_ids(&plan, &before)),
        trimmed_lines(
            "
        0 stop demo-web-1  (duplicate replica)
        1 remove demo-web-1  (duplicate replica)  after 0
        2 rename <id>_demo-web-1 to demo-web-1  (replaces the old container)  after 1
        "
        )
    );
    converge(&plan, &host, &NoopObserver).await.unwrap();
    assert_plan(&plan_of(&host, &project, &up()).await.unwrap(), "");
    // Simulate a crash just before the rename.
    host.rename_container("demo-web-1", &name).await.unwrap();
    let plan = plan_of(&host, &project, &up()).await.unwrap();
    assert_eq!(plan.operations().len(), 1, "{plan}");
    converge(&plan, &host, &NoopObserver).await.unwrap();
    assert_plan(&plan_of(&host, &project, &up()).await.unwrap(), "");
}

#[tokio::test]
async fn dependents_wait_for_the_whole_update() {
    let host = fake_host();
    let text = |command: &str| {
        format!(
            "
services:
  db:
    image: busybox
    command: {command}
    deploy: {{update_config: {{order: start-first, monitor: 1s}}}}
  web:
    image: busybox
    command: sleep 1
    depends_on: {{db: {{condition: service_started, restart: true}}}}
"
        )
    };
    project_up(&host, &text("sleep 1")).await;
    let plan = plan_of(&host, &project(&text("sleep 2")), &up()).await;
    let plan = plan.unwrap();
    let last = plan.operations().last().unwrap();
    assert_eq!(
        last.to_string(),
        "restart demo-web-1  (db was recreated or restarted)"
    );
    assert_eq!(last.after, [1, 5], "{plan}");
}

#[tokio::test]
async fn deploy_mode_sets_replicas_and_restart_policy() {
    let host = fake_host();
    let text = "
services:
  everywhere: {image: busybox, command: sleep 1, deploy: {mode: global, replicas: 3}}
  job: {image: busybox, command: 'true', deploy: {mode: replicated-job, replicas: 2, restart_policy: {condition: any, max_attempts: 4}}}
";
    let project = project_up(&host, text).await;
    let names = observed_state(&host, &project).await;
    let names: Vec<_> = names
        .containers
        .iter()
        .map(|container| container.name.clone())
        .collect();
    assert_eq!(names, ["demo-everywhere-1", "demo-job-1", "demo-job-2"]);
    let job = host.inspect_container("demo-job-1").await.unwrap();
    assert_eq!(
        job.spec.restart,
        orc_host::container::RestartPolicy::OnFailure {
            max_retries: Some(4)
        }
    );
    // A job that completed successfully is not run again.
    assert_plan(&plan_of(&host, &project, &up()).await.unwrap(), "");
}
