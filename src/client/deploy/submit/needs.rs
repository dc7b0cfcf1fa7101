//! Does what a job cannot: it reads, builds, pulls, sends, runs programs and asks the user.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use futures_util::TryStreamExt;
use orc_apply::connect;
use orc_archive::project::Source;
use orc_base::{Context, Error, Result};
use orc_commands::build::shell;
use orc_compose::converge::{Outcome, execute};
use orc_compose::job::definition::{Definition, Local};
use orc_compose::job::need::{Consent, Inputs, Need};
use orc_compose::job::request::{Change, Request};
use orc_compose::model::Project;
use orc_compose::model::paths::Tree;
use orc_compose::model::provider::ProviderOutputs;
use orc_compose::plan::Plan;
use orc_compose::plan::client_steps::ClientStep;
use orc_compose::record::backup;
use orc_host::Host;
use orc_host::image::{ImportSource, ImportTar};
use orc_host::image_owner::FILES_COMMENT;
use orc_host::stream::{Bytes, Stream};
use orc_host::volume::project_files::CONTENT_DIR;
use orc_terminal::progress::TICK_INTERVAL;
use orc_terminal::{out, prompt, terminal};

use crate::built::Recorder;
use crate::context::ProjectContext;
use crate::from_docker::hint;
use crate::options::{self, RunOptions};
use crate::programs::{self, LocalPrograms};
use crate::protection::{environment, settings};
use crate::scoped::dial;
use crate::submit::digests;
use crate::submit::dry_run;
use crate::submit::gather::{Checkout, Depth, fingerprint};
use crate::submit::screen::going_to_remove;

pub(super) struct Supplier<'a> {
    context: &'a ProjectContext<'a>,
    checkout: Checkout,
    revisions: BTreeMap<u64, Project>,
}

impl<'a> Supplier<'a> {
    pub(super) async fn new(context: &'a ProjectContext<'a>) -> Result<Self> {
        let mut checkout = Checkout::default();
        checkout.is_remote = context.connection.is_remote().await?;
        Ok(Self {
            context,
            checkout,
            revisions: BTreeMap::new(),
        })
    }

    /// Also adds the project's paths to `inputs`.
    pub(super) async fn define(
        &mut self,
        project: &Project,
        depth: Depth,
        inputs: &mut Inputs,
    ) -> Result<Definition> {
        for question in self.checkout.add(project, depth) {
            self.checkout.answer(question, &mut inputs.paths);
        }
        let mut local = Local::default();
        // A source looks at a commit before it may run any of its programs.
        if depth > Depth::Look {
            local.programs = programs::find_all(project).await;
        }
        if depth >= Depth::Files {
            local.digests = digests::of(project);
        }
        if depth >= Depth::Release && !self.context.connection.is_scoped() {
            local.repository = backup::settings(project).ok().flatten().map(|own| {
                settings::repository(
                    own.repository.0,
                    settings::read_password(&own.password_file)?,
                    &project.environment,
                )
            });
        }
        let mut definition = Definition::new(project, local);
        if depth >= Depth::Files && definition.commit.is_none() && !project.services.is_empty() {
            definition.commit = git_commit(&project.working_dir);
        }
        Ok(definition)
    }

    /// A failure goes into the request, because the job may have to record or undo something.
    pub(super) async fn supply(&mut self, needs: Vec<Need>, request: &mut Request) -> Result<()> {
        for need in needs {
            let keys = need.keys();
            if keys
                .iter()
                .all(|key| request.inputs.results.contains_key(key))
            {
                return Err(Error::internal(format!(
                    "the daemon asks again for {}",
                    keys.join(", ")
                )));
            }
            let result = self.supply_one(need, request).await;
            request
                .inputs
                .results
                .extend(keys.into_iter().map(|key| (key, result.clone())));
            if result.is_err() {
                break;
            }
        }
        Ok(())
    }

    async fn supply_one(&mut self, need: Need, request: &mut Request) -> Result<()> {
        let (context, inputs) = (self.context, &mut request.inputs);
        match need {
            Need::Paths(questions) => questions
                .into_iter()
                .for_each(|question| self.checkout.answer(question, &mut inputs.paths)),
            Need::Login(image) => inputs.logins.extend(
                context
                    .connection
                    .credentials(&image)
                    .await
                    .map(|login| (image, login)),
            ),
            Need::Programs(revision) => {
                revision.check_trusted()?;
                let mut project = revision.definition(&context.project.name)?;
                project.environment = options::environment();
                inputs.programs.extend(programs::find_all(&project).await);
                self.revisions.insert(revision.number, project);
            }
            Need::Steps {
                verb,
                steps,
                revision,
                is_for_cluster,
                is_anonymous,
            } => {
                let project = revision
                    .and_then(|number| self.revisions.get(&number))
                    .unwrap_or(context.project);
                let host = if is_anonymous {
                    self.editors_host().await?
                } else {
                    context.host.clone()
                };
                let outputs = self
                    .run(&*host, project, &steps, &verb, is_for_cluster)
                    .await?;
                if revision.is_none() {
                    context
                        .provider_outputs
                        .borrow_mut()
                        .extend(outputs.clone());
                }
                inputs.provider_outputs.extend(outputs);
            }
            Need::Image {
                name,
                tree,
                is_live,
            } => {
                let source = self.checkout.source(&tree)?;
                upload(&*context.host, &name, &source, !is_live)
                    .await
                    .context(|| format!("send {}", source.path.display()))?;
            }
            Need::Seed {
                volume,
                node,
                tree,
                version,
            } => self.seed(&volume, &node, &tree, &version).await?,
            Need::Consent(consent) => {
                if !ask(&consent).await? {
                    inputs.declined.push(consent);
                }
            }
            Need::Cluster => {
                connect::ensure_cluster(&*context.connection.membership().await?).await?;
            }
            Need::DockerCheck => match &request.change {
                Change::Apply(up, _) => hint::check(context, up).await?,
                // It may share a directory with a running container, as with those of its own service.
                Change::Run {
                    service, options, ..
                } => {
                    let found = hint::find(context, &options.scope(service)).await;
                    hint::check_data(context, &found)?;
                }
                _ => {}
            },
        }
        Ok(())
    }

    /// The daemon as an editor of the project's namespace has it, without the user's logins.
    async fn editors_host(&self) -> Result<Arc<dyn Host>> {
        let (membership, namespace) = (
            self.context.connection.membership().await?,
            orc_swarm::names::label(&self.context.project.name),
        );
        Ok(Arc::new(dial::as_editor(&*membership, &namespace).await?))
    }

    async fn run(
        &self,
        host: &dyn Host,
        project: &Project,
        steps: &[ClientStep],
        verb: &str,
        is_for_cluster: bool,
    ) -> Result<ProviderOutputs> {
        let images = Vec::from_iter(steps.iter().filter_map(ClientStep::image));
        let programs = if images.len() < steps.len() {
            programs::find_all(project).await
        } else {
            BTreeMap::new()
        };
        let plan = ClientPlan(project, Plan::of_client_steps(project, &programs, steps)?);
        // A session's own pull adopts the image.
        let adopts = is_for_cluster && !images.is_empty() && !self.context.connection.is_scoped();
        let before = if adopts {
            host.list_images().await?
        } else {
            Vec::new()
        };
        let outputs = run_client_steps(host, self.context.options, plan, verb).await?;
        // The node may then collect a new image. A host that has no cluster yet simply keeps it.
        for name in images.into_iter().filter(|_| adopts) {
            if let Ok(image) = host.inspect_image(name).await
                && before.iter().all(|old| old.id != image.id)
            {
                let _ = self
                    .context
                    .connection
                    .membership()
                    .await?
                    .adopt_image(&image.id)
                    .await;
            }
        }
        Ok(outputs)
    }

    async fn seed(&self, volume: &str, node: &str, tree: &Tree, version: &str) -> Result<()> {
        let files = self
            .context
            .connection
            .membership()
            .await?
            .project_files(node)
            .await?;
        files
            .seed_volume(volume, version, archive(&self.checkout.source(tree)?, "."))
            .await
    }
}

/// A plan of pulls, builds, providers and models, after the project that defines them.
#[derive(Clone)]
pub struct ClientPlan<'a>(pub(crate) &'a Project, pub(crate) Plan);

impl std::ops::Deref for ClientPlan<'_> {
    type Target = Plan;

    fn deref(&self) -> &Plan {
        &self.1
    }
}

/// Executes a plan with a progress display. A dry run prints it instead.
pub async fn run_client_steps(
    host: &dyn Host,
    options: RunOptions,
    ClientPlan(project, mut plan): ClientPlan<'_>,
    verb: &str,
) -> Result<ProviderOutputs> {
    let outline = plan.outline();
    if options.dry_run {
        return dry_run::show(host, options, &outline, verb)
            .await
            .map(|()| ProviderOutputs::default());
    }
    plan.max_parallel = Some(options.parallel);
    let display = options.display(verb).for_plan(&outline);
    display.announce(&outline);
    let recorder = Recorder::new(project, &plan, &display);
    let mut steps = std::pin::pin!(execute(&plan, host, None, &LocalPrograms, &recorder));
    let mut ticker = tokio::time::interval(TICK_INTERVAL);
    let Outcome {
        result,
        provider_outputs,
        ..
    } = loop {
        tokio::select! {
            outcome = &mut steps => break outcome,
            _ = ticker.tick() => match display.take_shell() {
                Some((exec, tty)) => shell::attach(host, &exec, tty).await?,
                None => display.tick(),
            },
        }
    };
    display.finish();
    recorder.store(host, project).await;
    result.map(|()| provider_outputs)
}

async fn ask(consent: &Consent) -> Result<bool> {
    match consent {
        Consent::Protected { project, environment, effect } => {
            environment::ask_protected(project, environment, effect).await.map(|()| true)
        }
        Consent::RecreateVolume(_) if !terminal::stdin_is_terminal() => Ok(false),
        Consent::RecreateVolume(name) => {
            prompt::confirm_async(format!("Volume {name} exists but does not match the Compose file. Recreating it deletes all its data.")).await
        }
        Consent::RemoveContainers(names) => prompt::confirm_async(going_to_remove(names)).await,
    }
}

fn archive(source: &Source, root: &'static str) -> Stream<Bytes> {
    if source.path.exists() {
        out::note(&format!("Sending {}", source.path.display()));
    }
    source.archive(root)
}

async fn upload(host: &dyn Host, name: &str, source: &Source, verify: bool) -> Result<()> {
    let import = host.import_image(ImportSource {
        tar: ImportTar::Sent(archive(source, CONTENT_DIR)),
        reference: None,
        platform: None,
        changes: Vec::new(),
        message: Some(format!("{FILES_COMMENT}{}", source.path.display())),
    });
    let progress: Vec<_> = import.await?.try_collect().await?;
    let id = progress.into_iter().rev().find_map(|line| line.image);
    let id = id.ok_or_else(|| Error::unavailable("the daemon closed the connection"))?;
    if verify && !name.ends_with(&fingerprint(source)?) {
        host.remove_image(&id, false).await?;
        return Err(Error::conflict(
            "it changed during the deployment: try again",
        ));
    }
    host.tag_image(&id, name).await
}

/// `None` outside a Git checkout, or without `git`.
fn git_commit(directory: &Path) -> Option<String> {
    let is_commit =
        |text: &&str| text.len() >= 40 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    // The cache names the copy of a repository after its commit.
    let mut cached = directory
        .iter()
        .filter_map(|name| name.to_str()?.strip_prefix("git-"));
    if let Some(commit) = cached.find(is_commit) {
        return Some(commit.to_owned());
    }
    directory
        .ancestors()
        .find(|parent| parent.join(".git").exists())?;
    let output = std::process::Command::new("git")
        .arg("-C")
        .arg(directory)
        .args(["rev-parse", "--verify", "HEAD"])
        .output()
        .ok()?;
    Some(str::from_utf8(&output.stdout).ok()?.trim())
        .filter(is_commit)
        .map(str::to_owned)
}
