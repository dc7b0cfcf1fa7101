//! The steps of a restore or clone that change the project: it is stopped, gets the staged data, and starts.

use std::time::Duration;

use orc_base::failpoint::job_failpoint;
use orc_base::{Context, Kind, Result};
use orc_compose::job::notice::{Notice, Report};
use orc_compose::job::request::{RestoreStep, RestoredRelease, Staged};
use orc_compose::plan::{Down, Goal, Start, Stop, Up};

use crate::context::ProjectContext;
use crate::data::{inventory, journal};
use crate::protection::settings::Protection;
use crate::release::{secrets, up, verdict};
use crate::stack::deployment;
use crate::{push, record};
use orc_compose::record::judge::Trial;

/// How often, a second apart, to try replacing data that a stopping task still uses.
const INSTALL_ATTEMPTS: usize = 60;

pub(crate) async fn run(context: &ProjectContext<'_>, step: RestoreStep) -> Result<()> {
    context.lock_unchecked().await?;
    // What runs may differ from the backup's definition.
    let named = context.world.named(&context.project.name);
    let deployed = &context.with_project(&named);
    match step {
        RestoreStep::Admit { is_bare } => admit(context, is_bare).await,
        RestoreStep::PauseSource => push::pause(context, "backup restore").await,
        RestoreStep::Remove => remove(deployed).await,
        RestoreStep::Clear { paths } => {
            remove(deployed).await?;
            let paths = Vec::from_iter(
                paths
                    .iter()
                    .map(|(path, node)| (path.as_path(), node.as_str())),
            );
            inventory::forget_restored(context, &paths).await?;
            job_failpoint("restore", "stopped");
            Ok(())
        }
        RestoreStep::Stop(services) => stop(deployed, services).await,
        RestoreStep::Swap(all) => {
            let secret_files = secrets::files(
                &record::read_or_empty(context).await?,
                &context.project.name,
            );
            for mut staged in all {
                staged.destination.secret_files.clone_from(&secret_files);
                let source = &staged.destination.source;
                let installed = install(context, &staged).await;
                job_failpoint("restore", "installed");
                installed.context(|| source.to_string())?;
                if let Some(volume) = staged.destination.keep_as.clone() {
                    context.notice(Notice::KeptData {
                        source: source.to_string(),
                        volume,
                    });
                }
            }
            Ok(())
        }
        RestoreStep::Resume(services) => resume(deployed, services).await,
        RestoreStep::Start {
            up,
            release,
            logins,
        } => {
            let context = &ProjectContext {
                inherited_logins: logins,
                ..context.clone()
            };
            context.run_providers(&Up::default(), "up").await?;
            match release {
                Some(release) => start(context, *up, &release).await,
                None => up::converge(context, *up, context.observe().await?, "up").await,
            }
        }
    }
}

async fn admit(context: &ProjectContext<'_>, is_bare: bool) -> Result<()> {
    let (world, mut project) = (
        &context.world.confined(&context.project.name).await?,
        context.project.clone(),
    );
    if is_bare {
        (project.secrets, project.configs, project.findings) = Default::default();
        for service in project.services.values_mut() {
            (
                service.secrets,
                service.configs,
                service.volumes,
                service.route,
            ) = Default::default();
        }
    }
    deployment::check_admission(&ProjectContext {
        world,
        project: &project,
        ..context.clone()
    })
    .await
}

async fn remove(context: &ProjectContext<'_>) -> Result<()> {
    if !context.target.has_workloads(context).await? {
        return Ok(());
    }
    if let Err(error) = Box::pin(secrets::adopt_live(context)).await {
        context.warn(&format!(
            "secrets that have changed since `up` are not kept: {error}"
        ));
    }
    let down = Goal::Down(Down {
        remove_orphans: true,
        ..Down::default()
    });
    context.execute(&context.plan(&down).await?, "down").await
}

async fn resume(context: &ProjectContext<'_>, services: Vec<String>) -> Result<()> {
    let start = Goal::Start(Start {
        services: services.clone(),
        ..Start::default()
    });
    context.apply(&start, "start").await?;
    let Some(mut revision) = record::read_or_empty(context).await?.revisions.pop() else {
        return Ok(());
    };
    let project = revision.definition(&context.project.name)?;
    for (name, recorded) in &mut revision.services {
        let service = project.service(name).filter(|_| services.contains(name));
        recorded.trial = service
            .and_then(|service| Trial::new(&project, service, (true, false), context.world.now()));
    }
    Box::pin(verdict::wait(context, &revision))
        .await
        .context(|| "the data is in place, but a service does not work")
}

/// A task on a lost node cannot be stopped, but its data is not used again.
async fn stop(context: &ProjectContext<'_>, services: Vec<String>) -> Result<()> {
    let stop = async |services| match context
        .apply(
            &Goal::Stop(Stop {
                services,
                timeout: None,
            }),
            "stop",
        )
        .await
    {
        Err(error) if error.kind() == Kind::Unavailable && context.target.needs_quorum() => {
            Ok(false)
        }
        result => result.map(|_| true),
    };
    if !services.is_empty() && !stop(services.clone()).await? {
        for service in services {
            stop(vec![service]).await?;
        }
    }
    Ok(())
}

async fn install(context: &ProjectContext<'_>, staged: &Staged) -> Result<()> {
    let (
        Staged {
            node,
            replica,
            destination,
        },
        mut attempts,
    ) = (staged, 1..INSTALL_ATTEMPTS);
    while let Err(error) = context
        .world
        .backups()?
        .install(node, replica, destination.clone())
        .await
    {
        if node.is_empty() || error.kind() != Kind::Conflict || attempts.next().is_none() {
            return Err(error);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    match destination
        .source
        .volume_name()
        .filter(|_| !node.is_empty())
    {
        Some(name) => {
            context
                .world
                .membership
                .volumes()
                .await?
                .bind_volume(name, node)
                .await
        }
        None => Ok(()),
    }
}

async fn start(context: &ProjectContext<'_>, options: Up, release: &RestoredRelease) -> Result<()> {
    let record = record::read_or_empty(context).await?;
    let project = if release.repository.is_some() && release.author.is_none() {
        &secrets::keep_current(context, &record).await?
    } else {
        context.project
    };
    let context = &context.with_project(project);
    let protection = Protection::prepare(context, Some(release)).await?;
    let started = match &release.author {
        Some(_) => Box::pin(start_as_editor(context, options, release)).await,
        None => up::converge(context, options, context.observe().await?, "restore").await,
    };
    context.world.job.check_inputs()?;
    started.and(protection.apply(context).await)
}

async fn start_as_editor(
    context: &ProjectContext<'_>,
    options: Up,

    release: &RestoredRelease,
) -> Result<()> {
    let world = &context.world.confined(&context.project.name).await?;
    let confined = &ProjectContext {
        world,
        ..context.clone()
    };
    // The restore has fetched the images. An editor lists only those in use, and so would pull their tags again.
    let options = Up {
        refreshed: true,
        ..options
    };
    let mut observed = confined.observe().await?;
    observed.inherited_volumes = journal::read(context.world, &context.project.name)
        .await?
        .replicas;
    Box::pin(up::deploy(confined, &options, observed, "restore")).await?;
    confined.finish(&Goal::Up(options)).await?;
    journal::remove_replicas(context, |service| release.services.contains(service)).await
}
