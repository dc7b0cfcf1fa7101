//! Carries out a job of the daemon. What it prints is the run's log.

use orc_base::fs::{self, Durability};
use orc_base::{Error, Result};
use orc_compose::job::reply::Deployment;
use orc_compose::job::request::{Change, Origin};
use orc_compose::load::UNSET_VARIABLE;
use orc_compose::load::files::LocalFiles;
use orc_compose::model::Project;
use orc_compose::record::Location;
use orc_docker_api::sources::{Action, Job, REPORT_FILE, Report, Run, Status, Step};
use orc_terminal::out;

use crate::connection::Connection;
use crate::context::ProjectContext;
use crate::options::RunOptions;
use crate::remote::cache::Cache;
use crate::remote::git;
use crate::select;
use crate::source::checkout::Checkout;
use crate::source::export::export;
use crate::source::release::{Release, check_environment};

/// Fails only if the job should be repeated.
pub async fn run(connection: &dyn Connection, options: RunOptions, job: &Job) -> Result<()> {
    let checkout = &Checkout::new(job)?;
    let cache = &Cache::open(&job.directory.join("commits"))?;
    let failed = |error: Error| Report::failed(error.to_string());
    let report = match &job.step {
        Step::Fetch => fetch(checkout, cache).await.unwrap_or_else(failed),
        Step::Probe => probe(connection, options, checkout, cache)
            .await
            .unwrap_or_else(failed),
        Step::Run(run) => release(connection, options, checkout, cache, run).await?,
    };
    fs::write_json(
        &job.directory.join(REPORT_FILE),
        &report,
        Durability::Process,
    )
}

async fn fetch(checkout: &Checkout<'_>, cache: &Cache) -> Result<Report> {
    let (commit, _) = git::fetch_commit(cache, &checkout.repository).await?;
    let source = &checkout.job.source;
    // The next run compares its directories with those of the deployed one.
    let kept = Vec::from_iter(
        source
            .deployed
            .iter()
            .map(|deployed| &deployed.commit)
            .chain([&commit]),
    );
    cache.retain(|version| kept.iter().any(|commit| version.ends_with(*commit)))?;
    Ok(Report {
        status: Status::Succeeded,
        commit: Some(commit),
        ..Report::default()
    })
}

async fn probe(
    connection: &dyn Connection,
    options: RunOptions,
    checkout: &Checkout<'_>,
    cache: &Cache,
) -> Result<Report> {
    let fetched = fetch(checkout, cache).await?;
    let commit = fetched.commit.as_deref().unwrap_or_default();
    export(checkout, cache, commit).await?;
    let mut loaded = checkout.load(commit)?;
    loaded
        .warnings
        .retain(|warning| warning.contains(UNSET_VARIABLE));
    let context = select::open(connection, options, &loaded.project, None).await?;
    check_environment(&loaded.project, &context.record_or_empty().await?)?;

    let observed = context.observe().await?;
    let running = context.running(&observed).await?.services;
    Ok(Report {
        orphans: running
            .into_keys()
            .filter(|name| loaded.project.service(name).is_none())
            .collect(),
        project: loaded.project.name.clone(),
        missing_grants: checkout.missing_grants(&context, &LocalFiles).await?,
        unset_variables: loaded.warnings,
        ..fetched
    })
}

/// Opens the project where it runs, or else where the source would have it.
async fn open<'a>(
    connection: &'a dyn Connection,
    options: RunOptions,
    job: &Job,
    project: &'a Project,
) -> Result<ProjectContext<'a>> {
    let context = select::open(connection, options, project, None).await?;
    let is_new = context.deployment == Some(Deployment::None)
        && context.record_or_empty().await?.location.is_none();
    if is_new && (job.source.cluster || job.source.settings.prefers_cluster) {
        return select::open_at(connection, options, project, Location::Cluster).await;
    }
    if job.source.cluster && context.location == Location::Host {
        return Err(Error::conflict(
            "the project has left the cluster: its Git source moves to its host",
        ));
    }
    Ok(context)
}

async fn release(
    connection: &dyn Connection,
    options: RunOptions,
    checkout: &Checkout<'_>,
    cache: &Cache,
    run: &Run,
) -> Result<Report> {
    let mut named = Project::default();
    named.name.clone_from(&checkout.job.source.project);
    let mut context = open(connection, options, checkout.job, &named)
        .await?
        .keeping_lock();
    context.origin = Origin::Source;
    context.submit(Change::Lock { anywhere: false }).await?;
    let source = connection
        .sources()
        .await?
        .inspect(&named.name.parse()?)
        .await?;
    if !source.runs.iter().any(|stored| stored.is_attempt(run)) {
        return Err(Error::conflict("another manager continues the run"));
    }
    if run.request.action == Action::Push && source.paused.is_some() {
        out::note("The source was paused");
        return Ok(Report::new(
            Status::Skipped,
            "was not deployed, because the Git source was paused".into(),
        ));
    }
    let switch = async |commit: &str| export(checkout, cache, commit).await;
    Release {
        context: &context,
        checkout,
        switch,
    }
    .run(run)
    .await
}
