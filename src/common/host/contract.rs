//! What every [`Host`] promises, as one suite: run against the fake, the engine, and the client.
//!
//! A case makes its own things under names of its own and removes them, also when it fails. The
//! image given must have `sh`, `true`, `false`, `echo`, `sleep` and `cat`, as busybox has.

mod builds;
pub mod cluster;
mod disk;
mod files;
mod fixture;
mod lifecycle;
mod resources;
mod sandboxes;
mod streams;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use orc_base::Id;

use crate::Host;
use crate::contract::fixture::Fixture;

/// How long anything here may take before the host is taken to hang.
const PATIENCE: Duration = Duration::from_secs(60);

/// One case: what is promised, and the code that sees whether it holds.
pub struct Case {
    /// The promise.
    pub name: &'static str,
    run: fn(Fixture) -> Pin<Box<dyn Future<Output = ()> + Send>>,
}

/// Runs the cases for every host, one after the other, and panics with the names of those that failed.
pub async fn run_all(host: Arc<dyn Host>, image: &str) {
    run_each(cases(), host, image).await;
}

/// The same with the cases for hosts that make sandboxes.
pub async fn run_sandboxes(host: Arc<dyn Host>, image: &str) {
    run_each(sandbox_cases(), host, image).await;
}

async fn run_each(cases: Vec<Case>, host: Arc<dyn Host>, image: &str) {
    let mut failed = Vec::new();
    for case in cases {
        if let Err(why) = run(&case, host.clone(), image).await {
            failed.push(format!("{}: {why}", case.name));
        }
    }
    assert!(failed.is_empty(), "broken promises:\n{}", failed.join("\n"));
}

/// Runs one case, and removes what it left.
pub async fn run(case: &Case, host: Arc<dyn Host>, image: &str) -> Result<(), String> {
    let bench = Fixture {
        host,
        image: image.into(),
        prefix: format!("contract-{}", Id::random().short()),
    };
    let work = tokio::spawn((case.run)(bench.clone()));
    let abort = work.abort_handle();
    let result = match tokio::time::timeout(PATIENCE, work).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(panic)) => Err(text_of(panic)),
        Err(_) => Err(format!("no end after {PATIENCE:?}")),
    };
    abort.abort();
    bench.clean_up().await;
    result
}

fn text_of(error: tokio::task::JoinError) -> String {
    match error.try_into_panic() {
        Ok(panic) => panic
            .downcast_ref::<String>()
            .cloned()
            .or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).into()))
            .unwrap_or_else(|| "panicked".into()),
        Err(error) => error.to_string(),
    }
}

macro_rules! cases {
    ($(#[$doc:meta])* $list:ident: $($file:ident::$name:ident)*) => {
        $(#[$doc])*
        pub fn $list() -> Vec<Case> {
            vec![$(Case { name: stringify!($name), run: |host| Box::pin($file::$name(host)) }),*]
        }
    };
}

cases! {
    /// What every host promises, in the order of a container's life.
    cases:
    lifecycle::a_created_container_is_not_running
    lifecycle::spec_round_trips
    lifecycle::duplicate_name_conflicts
    lifecycle::unknown_objects_are_not_found
    lifecycle::a_bad_name_is_invalid
    lifecycle::exit_code_is_recorded
    lifecycle::missing_executable_fails_start
    lifecycle::a_running_container_does_not_start_again
    lifecycle::a_stopped_container_starts_again
    lifecycle::kill_terminates_container
    streams::logs_preserve_order
    streams::log_follow_ends_on_exit
    streams::attach_before_start_gets_all_output
    streams::stdin_reaches_process
    streams::exec_runs_in_container
    streams::exec_of_missing_command_exits_127
    streams::no_exec_without_a_running_container
    lifecycle::lists_are_filtered
    lifecycle::wait_returns_next_exit
    lifecycle::a_paused_container_is_running
    lifecycle::running_container_reports_stats
    lifecycle::on_failure_policy_restarts
    lifecycle::auto_remove_deletes_container
    lifecycle::health_is_probed
    lifecycle::a_container_is_renamed
    lifecycle::a_container_is_updated
    lifecycle::emits_lifecycle_events
    resources::network_create_and_remove
    resources::a_container_joins_networks
    resources::volume_create_and_remove
    resources::anonymous_volumes_are_removed_on_request
    resources::image_tag_and_untag
    files::copies_files_in_and_out
    files::missing_paths_are_rejected
    files::extraction_can_forbid_type_changes
    files::files_are_removed
    files::diff_lists_added_paths
    files::a_container_is_exported
    files::commit_creates_image
    builds::build_reports_steps_and_creates_image
    builds::a_failing_step_fails_the_build
    builds::a_bad_dockerfile_is_invalid
    builds::check_creates_no_image
    disk::reports_disk_usage
    disk::prunes_unused_objects
    disk::storage_check_finds_no_problems
    resources::info_describes_host
}

cases! {
    /// What hosts that make sandboxes promise beside that.
    sandbox_cases:
    sandboxes::sandbox_create_and_remove
    sandboxes::containers_share_a_sandbox
    sandboxes::ports_belong_to_sandbox
    sandboxes::sandbox_owns_hostname_and_networks
    sandboxes::empty_sandbox_refuses_connections
    sandboxes::termination_message_is_read
    sandboxes::write_volume_validates_paths
}

#[cfg(test)]
mod tests {
    use orc_base::clock::SystemClock;

    use super::*;
    use crate::fake::FakeHost;
    use crate::image::ImageConfig;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_fake_keeps_every_promise() {
        let host = FakeHost::new(Arc::new(SystemClock));
        host.add_image("busybox:latest", ImageConfig::default());
        run_all(Arc::new(host.clone()), "busybox:latest").await;
        run_sandboxes(Arc::new(host), "busybox:latest").await;
    }
}
