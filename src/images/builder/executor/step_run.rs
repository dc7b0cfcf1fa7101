//! Executes `RUN` steps.
//!
//! The cache key covers everything that the command can observe: the parent layers, arguments, environment,
//! user, working directory, mounts, network and runner settings. Proxy variables are excluded.

use std::path::PathBuf;
use std::sync::Arc;

use orc_archive::pipe::blocking;
use orc_base::{Context, Error, Id, Result};
use orc_host::image::build::{BuildEvent, StepState};
use orc_host::stream::Output;
use orc_image::store::snapshot::Snapshot;
use orc_notation::digest::Digest;

use crate::cache::step_cache::{StepContext, StepResult, UpperDir};
use crate::executor::mounts::{self, Mounts};
use crate::executor::shared::BuildState;
use crate::executor::step_copy::{Tree, base_hasher, restore_workdir};
use crate::runner::RunStep;
use orc_dockerfile::graph::{Network, Run};

#[derive(Debug)]
pub(crate) struct StepFailure {
    pub(crate) error: Error,
    /// Set if the command ran and exited.
    pub(crate) exit_code: Option<i32>,
}

impl From<Error> for StepFailure {
    fn from(error: Error) -> Self {
        Self {
            error,
            exit_code: None,
        }
    }
}

/// Runs the command unless its result is cached. `tree_of` returns the output of an earlier step.
pub(crate) async fn run(
    shared: &Arc<BuildState>,
    step: usize,
    context: StepContext,
    run: &Run,
    tree_of: &(dyn Fn(usize) -> Result<Tree> + Sync),
) -> Result<StepResult, StepFailure> {
    let keys = vec![cache_key(shared, &context, run, tree_of).await?];
    let _key_lock = context.lock(shared, &keys).await;
    if let Some(cached) = context.find_cached(shared, &keys).await? {
        return Ok(cached);
    }
    let permit = shared.step_permits.acquire().await;
    shared.report_state(step, StepState::Running);
    let (task_shared, parent) = (shared.clone(), context.parent.clone());
    let (directory, user) = (PathBuf::from(&run.working_dir), run.user.clone());
    let upper = blocking(move || {
        let upper = UpperDir::create(&task_shared, Some(&parent))?;
        restore_workdir(&task_shared, &parent, &upper, &directory, &user)?;
        Ok(upper)
    })
    .await?;
    let mounts = mounts::prepare(shared, &run.mounts, &run.files, &context, tree_of).await?;
    let command = run_step(shared, &context, run, &upper, &mounts)?;
    let events = shared.events.clone();
    let output = move |stderr: bool, bytes: &[u8]| {
        events.report(BuildEvent::Output {
            step,
            output: if stderr {
                Output::Stderr
            } else {
                Output::Stdout
            },
            bytes: bytes.to_vec(),
        });
    };
    let code = shared.runner.run(&command, &output).await;
    let code = code.context(|| format!("process {:?}", run.argv.join(" ")))?;
    if code != 0 {
        return Err(StepFailure {
            error: Error::invalid(format!(
                "process {:?} did not complete successfully: exit code: {code}",
                run.argv.join(" ")
            )),
            exit_code: Some(code),
        });
    }
    drop((mounts, permit));
    Ok(context.commit(shared, upper, keys).await?)
}

fn run_step(
    shared: &BuildState,
    context: &StepContext,
    run: &Run,
    upper: &UpperDir,
    mounts: &Mounts,
) -> Result<RunStep> {
    let mut lowers = context.parent.lowers(shared.layers())?;
    if lowers.is_empty() {
        lowers.push(shared.empty_dir.clone());
    }
    let mut env = run.env.clone();
    env.extend(run.proxy_env.iter().cloned());
    env.extend(mounts.env.iter().cloned());
    Ok(RunStep {
        id: Id::random(),
        rootfs: Snapshot {
            lowers,
            upper: upper.upper.clone(),
            work: upper.work.clone(),
        },
        argv: run.argv.clone(),
        env,
        working_dir: run.working_dir.clone(),
        user: run.user.clone(),
        mounts: mounts.mounts.clone(),
        network: run.network,
        insecure: run.insecure,
    })
}

async fn cache_key(
    shared: &Arc<BuildState>,
    context: &StepContext,
    run: &Run,
    tree_of: &(dyn Fn(usize) -> Result<Tree> + Sync),
) -> Result<Digest> {
    let mut hasher = base_hasher(shared, "run", Some(&context.parent));
    hasher.text(&shared.runner.settings());
    hasher.list(&run.argv);
    hasher.list(&run.env);
    hasher.text(&run.working_dir);
    hasher.text(&run.user);
    hasher.text(match run.network {
        Network::Default => "default",
        Network::None => "none",
        Network::Host => "host",
    });
    hasher.number(u64::from(run.insecure));
    hasher.number(run.files.len() as u64);
    for file in &run.files {
        hasher.text(&file.path);
        hasher.bytes(&file.bytes);
    }
    mounts::add_to_key(shared, &mut hasher, &run.mounts, tree_of).await?;
    Ok(hasher.finish())
}
