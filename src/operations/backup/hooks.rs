//! Runs a project's backup hooks. The `after` hooks are stored before the first `before` hook starts, so that no
//! application stays in maintenance mode after a restart of the daemon.

use std::path::{Path, PathBuf};
use std::time::Duration;

use orc_base::format::Format;
use orc_base::fs::{self, Durability};
use orc_base::units::format_duration;
use orc_base::{Context, Error, Id, Result};
use orc_compose::converge::hook::run_exec;
use orc_compose::state::labels;
use orc_host::backup::{Hook, MAX_DOCUMENT_BYTES, Scope};
use orc_host::container::Container;
use orc_host::exec::ExecSpec;
use orc_records::Daemon;
use serde::{Deserialize, Serialize};

use crate::progress::Reporter;

const FORMAT: Format = Format {
    name: "pending backup hooks",
    version: 1,
};
/// How often, a second apart, to look for a task while the cluster starts.
const MAX_LOOKUPS: usize = 120;

#[derive(Serialize, Deserialize)]
pub(crate) struct Pending {
    calls: Vec<Call>,
}

/// A hook in one container.
#[derive(Serialize, Deserialize)]
struct Call {
    hook: Hook,
    container: String,
    name: String,
    cluster: bool,
}

impl Call {
    async fn run(&self, daemon: &Daemon, reporter: &Reporter) -> Result<()> {
        let hook = &self.hook;
        reporter.step(format!(
            "Running the `{}` hook in {}",
            phase(hook),
            self.name
        ));
        let host = daemon.host_of(&self.container, self.cluster).await?;
        let process = ExecSpec {
            timeout: Some(hook.timeout),
            ..hook.process.clone()
        };
        let result = match tokio::time::timeout(
            hook.timeout,
            run_exec(&*host, &self.container, &process, &drop),
        )
        .await
        {
            Ok(Ok((0, _))) => Ok(()),
            Ok(Ok((code, last_line))) => {
                // It may hold a secret, so it is no part of the error, which reaches the log and the alerts.
                reporter.step(last_line);
                Err(Error::conflict(format!("exited with code {code}")))
            }
            Ok(Err(error)) => Err(error),
            Err(_) => Err(Error::timeout(format!(
                "timed out after {}",
                format_duration(hook.timeout)
            ))),
        };
        result.context(|| format!("`{}` hook of service {}", phase(hook), hook.service))
    }
}

fn phase(hook: &Hook) -> &'static str {
    if hook.after { "after" } else { "before" }
}

fn directory(daemon: &Daemon) -> PathBuf {
    daemon.data_root.join("backups/hooks")
}

/// The hooks of one snapshot.
pub(crate) struct Hooks {
    before: Vec<Call>,
    after: Pending,
    /// Why the backup lacks what a `before` hook would have added.
    skipped: Vec<Error>,
}

impl Hooks {
    pub(crate) fn find(scope: &Scope, containers: &[Container], reporter: &Reporter) -> Self {
        let (mut calls, mut skipped) = (Vec::new(), Vec::new());
        if let Scope::Project(project) = scope {
            // The files of a project that is down need no dump, if the backup has all of them.
            let is_at_rest = project.excluded_volumes.is_empty()
                && !containers
                    .iter()
                    .any(|container| container.state.is_active());
            for hook in project
                .hooks
                .iter()
                .filter(|hook| project.images.contains_key(&hook.service))
            {
                let count = calls.len();
                let running = containers.iter().filter(|container| {
                    container.labels.get(labels::SERVICE) == Some(&hook.service)
                        && container.state.is_active()
                });
                calls.extend(running.map(|container| Call {
                    hook: hook.clone(),
                    container: container.id.clone(),
                    name: container.name.clone(),
                    cluster: project.cluster,
                }));
                if calls.len() == count && !project.undeployed.contains(&hook.service) {
                    let text = format!(
                        "service {} is not running, so its `{}` hook is skipped",
                        hook.service,
                        phase(hook)
                    );
                    if hook.after || is_at_rest {
                        reporter.warn(text);
                    } else {
                        skipped.push(Error::conflict(text));
                    }
                }
            }
        }
        let (calls, before) = calls.into_iter().partition(|call| call.hook.after);
        Self {
            before,
            after: Pending { calls },
            skipped,
        }
    }

    /// The `after` hooks run even if something failed. Returns why hooks have failed, which does not stop the `work`.
    pub(crate) async fn around(
        self,
        daemon: &Daemon,
        reporter: &Reporter,
        work: impl Future<Output = Result<()>>,
    ) -> Result<Vec<String>> {
        let path = directory(daemon)
            .join(Id::random().short())
            .with_extension("json");
        if !self.after.calls.is_empty()
            && let Err(error) = fs::create_dir_all(&directory(daemon), 0o700)
                .and_then(|()| FORMAT.write(&path, &self.after, Durability::Synced))
        {
            reporter.warn(format!(
                "the `after` hooks would not run after a restart: {error}"
            ));
        }
        let mut failures = self.skipped;
        for call in &self.before {
            failures.extend(call.run(daemon, reporter).await.err());
        }
        let done = match reporter.check_cancelled() {
            Ok(()) => work.await,
            cancelled => cancelled,
        };
        for call in &self.after.calls {
            failures.extend(call.run(daemon, reporter).await.err());
        }
        done.and(fs::remove_file(&path))?;
        Ok(failures.iter().map(Error::to_string).collect())
    }
}

/// Runs the hooks that the previous daemon has left. No snapshot may be in progress.
pub(crate) async fn finish_pending(daemon: &Daemon) {
    for path in fs::list(&directory(daemon)).unwrap_or_default() {
        if let Err(error) = finish(daemon, &path).await.and(fs::remove_file(&path)) {
            tracing::error!(%error, "finish the hooks of an interrupted backup");
        }
    }
}

async fn finish(daemon: &Daemon, path: &Path) -> Result<()> {
    let pending: Option<Pending> = FORMAT.read(path, MAX_DOCUMENT_BYTES as u64)?;
    let (mut errors, mut lookups) = (Vec::new(), 0..MAX_LOOKUPS);
    for call in pending.map(|pending| pending.calls).unwrap_or_default() {
        while call.cluster
            && async {
                daemon
                    .host_of(&call.container, true)
                    .await?
                    .inspect_container(&call.container)
                    .await
            }
            .await
            .is_err()
            && lookups.next().is_some()
        {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        errors.extend(call.run(daemon, &Reporter::default()).await.err());
    }
    Error::all(errors)
}
