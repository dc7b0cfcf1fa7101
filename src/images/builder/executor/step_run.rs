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

use crate::cache::miss::Lookup;
use crate::cache::step_cache::{StepContext, StepResult, UpperDir};
use crate::executor::debug::FailedRun;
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
    /// Set if the command was attempted.
    pub(crate) run: Option<Box<FailedRun>>,
}

impl From<Error> for StepFailure {
    fn from(error: Error) -> Self {
        Self {
            error,
            exit_code: None,
            run: None,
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
    let lookup = cache_key(shared, &context, run, tree_of).await?;
    let keys = lookup.keys.clone();
    let _key_lock = context.lock(shared, &keys).await;
    if let Some(cached) = context.look_up(shared, lookup).await? {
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
    let process = || format!("process {:?}", run.argv.join(" "));
    let (error, exit_code) = match code.context(process) {
        Ok(0) => {
            drop((mounts, permit));
            return Ok(context.commit(shared, upper, keys).await?);
        }
        Ok(code) => {
            let text = format!(
                "{} did not complete successfully: exit code: {code}",
                process()
            );
            (Error::invalid(text), Some(code))
        }
        Err(error) => (error, None),
    };
    let step = command;
    Err(StepFailure {
        error,
        exit_code,
        run: Some(Box::new(FailedRun { step, mounts })),
    })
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
) -> Result<Lookup> {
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
    let files = mounts::add_to_key(shared, &mut hasher, &run.mounts, context, tree_of).await?;
    Ok(Lookup {
        files,
        ..Lookup::new(&[hasher.finish()])
    })
}
