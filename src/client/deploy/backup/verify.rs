//! Proves a backup: restores it as an isolated copy on the daemon's host, checks that, and removes it.

use std::path::PathBuf;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use orc_base::id::hex;
use orc_base::{Context, Error, Result};
use orc_compose::converge::hook;
use orc_compose::document::{members_mut, remove};
use orc_compose::job::request::Change;
use orc_compose::load::sops;
use orc_compose::model::Project;
use orc_compose::model::protection::{BACKUP, BackupHooks, VERIFY_PREFIX};
use orc_compose::plan::{Down, HookPhase};
use orc_compose::record::definition::HOOK_TIMEOUT;
use orc_compose::record::{Location, Running};
use orc_host::backup::{Backup, Origin, ProjectDefinition, Repository, Scope};
use orc_host::exec::ExecSpec;
use orc_host::volume::is_data_path;
use orc_terminal::{escape, out};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::backup::isolation::written_paths;
use crate::backup::restore::Restore;
use crate::backup::scratch::Scratch;
use crate::backup::session::Session;
use crate::backup::{clone, external, series};
use crate::connection::Connection;
use crate::context::ProjectContext;
use crate::options::RunOptions;
use crate::select;

/// A service without a health check counts as ready before it has read its data.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// This says nothing about the backup.
const NO_KEY: &str = "has secrets that cannot be decrypted here";

pub struct Verify<'a> {
    pub repository: Repository,
    pub backup: &'a Backup,
    /// For the services to become healthy.
    pub timeout: Duration,
    /// Whether the outcome counts for the deployment's status.
    pub is_recorded: bool,
    pub options: RunOptions,
}

impl Verify<'_> {
    pub async fn run(&self, connection: &dyn Connection) -> Result<()> {
        // The name is the same each time, so that the next run removes what a killed one has left.
        let (mut copy, mut turn) = (Project::default(), Project::default());
        copy.name = format!(
            "{VERIFY_PREFIX}{:.12}",
            hex(&Sha256::digest(&self.backup.subject))
        );
        turn.name = format!("{}-lock", copy.name);
        let context = &select::open_at(connection, self.options, &copy, Location::Host).await?;
        let turn = context.with_project(&turn).keeping_lock();
        turn.submit(Change::Lock { anywhere: false }).await?;
        remove_copy(context).await?;
        let scratch = Scratch::new()?;
        let mut failure = "could not be opened, or does not fit on the disk";
        let result = tokio::select! {
            result = self.check(context, scratch.path.join("project"), &mut failure) => Some(result),
            _ = tokio::signal::ctrl_c() => None,
        };
        let removed = remove_copy(context).await;
        let result =
            result.ok_or_else(|| Error::unavailable("the verification was interrupted"))?;
        let is_recorded = self.is_recorded && failure != NO_KEY;
        let failure = format!("backup {} {failure}", self.backup.short_id());
        if is_recorded {
            series::update(connection, &self.backup.subject, |stored| match result {
                Ok(()) => {
                    (stored.verification.succeeded, stored.verification.error) =
                        (Some(connection.now()), None);
                }
                Err(_) => {
                    stored.verification.error = Some(format!("{failure}: see `orc backup verify`"));
                }
            })
            .await?;
        }
        result.context(|| failure).and(removed)
    }

    /// `failure` describes the current step's error without its details, which may hold secrets.
    async fn check(
        &self,
        context: &ProjectContext<'_>,
        directory: PathBuf,
        failure: &mut &str,
    ) -> Result<()> {
        let (connection, name) = (context.connection, &context.project.name);
        let origin = Origin::Backup {
            repository: self.repository.clone(),
            id: self.backup.id.clone(),
            needs_bytes: Some(self.backup.bytes),
        };
        let mut session = Session::open(connection.backups().await?, origin, None).await?;
        session.drop_left_behind();
        *failure = "is partial";
        Error::all(session.manifest.missing.iter().map(Error::not_found))?;
        if let (None, Scope::Project(definition)) = (&self.backup.series, &session.manifest.scope) {
            // Release 0.3.0 left them out without a record.
            let paths = written_paths(definition)
                .into_iter()
                .filter(|path| is_data_path(path));
            Error::all(
                paths.map(|path| Error::not_found(format!("{} is not copied", path.display()))),
            )?;
        }
        *failure = "cannot be run in isolation";
        let (_, withheld) = clone::rewrite(&mut session.manifest, name)?;
        clone::seal(&mut session.manifest);
        let mut hooks = Vec::new();
        if let Scope::Project(definition) = &mut session.manifest.scope {
            external::make_own(definition);
            seal(definition);
            for (service, written) in members_mut(&mut definition.compose, "/services") {
                match BackupHooks::parse(&written[BACKUP])?.filter(|found| found.verify.is_some()) {
                    Some(found)
                        if definition.images.contains_key(service)
                            && !definition.undeployed.contains(service) =>
                    {
                        hooks.push((service.clone(), found));
                    }
                    Some(_) => out::warning(&format!(
                        "service {service} does not run, so its `verify` hook is skipped"
                    )),
                    None => {}
                }
            }
        }
        *failure = "did not restore to a healthy project";
        let restore = Restore {
            origin: None,
            own: None,
            directory,
            files: Vec::new(),
            location: Some(Location::Host),
            force: false,
            clone_id: Some(name.clone()),
            withheld,
            journal: None,
            keeps_replaced: false,
            start: true,
            verifies_within: Some(self.timeout),
            options: self.options,
        };
        if let Err(error) = restore.run(connection, &session).await {
            if matches!(&session.manifest.scope, Scope::Project(definition) if lacks_key(definition))
            {
                *failure = NO_KEY;
            }
            return Err(error);
        }
        drop(session);
        if hooks.is_empty()
            && context
                .observe()
                .await?
                .containers
                .iter()
                .all(|container| container.health.is_none())
        {
            out::warning(
                "the backup has no health check and no `verify` hook, so this shows only that its services start",
            );
        }
        *failure = "failed its `verify` command";
        for (service, hooks) in hooks {
            run_hook(context, &service, hooks)
                .await
                .context(|| format!("service {service}"))?;
        }
        *failure = "did not stay healthy";
        tokio::time::sleep(SETTLE_TIME).await;
        let services = Running::on_host(&context.observe().await?).services;
        Error::all(
            services
                .iter()
                .filter(|(_, found)| found.is_failing)
                .map(|(name, _)| Error::conflict(format!("service {name} has failed"))),
        )
    }
}

/// Leaves a sealed clone no way in either, and makes it yield CPU and memory to the live project.
fn seal(definition: &mut ProjectDefinition) {
    let compose = &mut definition.compose;

    for (_, network) in members_mut(compose, "/networks") {
        *network = json!({ "internal": true });
    }
    for (_, service) in members_mut(compose, "/services") {
        remove(
            service,
            &[
                "ports",
                "devices",
                "device_cgroup_rules",
                "logging",
                "x-orc-route",
                "oom_kill_disable",
            ],
        );
        // It must not return after a reboot.
        if matches!(
            service["restart"].as_str(),
            Some("always" | "unless-stopped")
        ) {
            service["restart"] = "on-failure".into();
        }
        (service["oom_score_adj"], service["cpu_shares"]) = (1000.into(), 256.into());
    }
}

async fn run_hook(context: &ProjectContext<'_>, service: &str, hooks: BackupHooks) -> Result<()> {
    let Some(command) = hooks.verify else {
        return Ok(());
    };
    let process = ExecSpec {
        command: command.0,
        user: hooks.user.map(|user| user.0),
        timeout: Some(hooks.timeout.map_or(HOOK_TIMEOUT, |time| time.0.0)),
        stdout: true,
        stderr: true,
        ..ExecSpec::default()
    };
    let observed = context.observe().await?;
    let container = *observed
        .service_containers(service)
        .first()
        .ok_or_else(|| Error::not_found("it has no container"))?;
    hook::run(
        &*context.host,
        &container.id,
        HookPhase::PostStart,
        &process,
        &|line| out::note(&escape::line(&line)),
    )
    .await
}

async fn remove_copy(context: &ProjectContext<'_>) -> Result<()> {
    let (host, prefix) = (&context.host, format!("{}_", context.project.name));
    if !context.observe().await?.containers.is_empty() {
        context
            .submit(Change::Discard(Down {
                volumes: true,
                remove_orphans: true,
                timeout: Some(Duration::ZERO),
                ..Down::default()
            }))
            .await?;
        ProjectContext {
            yes: true,
            ..context.clone()
        }
        .submit(Change::ClearHistory)
        .await?;
    }
    for network in host
        .list_networks()
        .await?
        .iter()
        .filter(|network| network.spec.name.starts_with(&prefix))
    {
        host.remove_network(&network.id).await?;
    }
    for volume in host
        .list_known_volumes()
        .await?
        .iter()
        .filter(|volume| volume.name.starts_with(&prefix))
    {
        host.remove_volume(&volume.name, false).await?;
    }
    Ok(())
}

fn lacks_key(definition: &ProjectDefinition) -> bool {
    let sections = ["secrets", "configs"]
        .into_iter()
        .filter_map(|name| definition.compose[name].as_object());
    let encrypted = sections
        .flatten()
        .filter(|(_, source)| source["x-orc-sops"] == true);
    let mut files = encrypted
        .filter_map(|(_, source)| definition.files.get_key_value(source["file"].as_str()?));
    files.any(|(path, file)| {
        BASE64_STANDARD
            .decode(&file.base64)
            .is_ok_and(|content| sops::plaintext(path.as_ref(), content).is_err())
    })
}
