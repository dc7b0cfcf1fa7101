//! `orc apply`. All manifests are read and validated before any is sent.

use std::time::Duration;

use clap::{Args, ValueEnum};
use orc_apply::connect::{Cluster, no_cluster_error};
use orc_apply::custom;
use orc_apply::manifest::{DefaultNamespace, Manifest, manifests, with_overrides};
use orc_apply::send::{self, Applied, ApplyOutcome};
use orc_apply::sets::ApplySet;
use orc_apply::wait::{WaitTarget, wait_until_ready};
use orc_apply::{batch, files, prune};
use orc_base::{Context, Error, Result, units};
use orc_commands::exit::{Failure, OK, Outcome, or_interrupted};
use orc_compose::output::render::document;
use orc_kube::Object;
use orc_terminal::color::Ansi;
use orc_terminal::progress::{Mode, Progress};
use orc_terminal::{error, out};
use serde_json::json;

use crate::kube::flags::ClusterFlags;
use crate::protection::{ProtectionFlags, data_of};
use crate::session::Session;

/// Dry-run modes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum DryRun {
    /// Validate locally, without contacting the cluster
    Client,
    /// Validate on the cluster, without persisting changes
    Server,
    /// Apply the changes
    None,
}

/// Output formats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Kind and name of each object
    Name,
    /// The resulting objects as JSON
    Json,
    /// The resulting objects as YAML
    Yaml,
}

/// Manifest files and their namespace.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct FileFlags {
    /// File, directory or URL of Kubernetes manifests or Marathon apps, or - for standard input; may be repeated
    #[arg(short, long = "filename", value_name = "FILE", required = true)]
    files: Vec<String>,
    /// Read directories recursively
    #[arg(short = 'R', long)]
    recursive: bool,
    /// Namespace for objects that do not specify one
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
}

/// Create or update Kubernetes objects from manifests
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  \
    orc apply -f deploy.yaml                    initializes a swarm if there is no cluster\n  \
    orc apply -f k8s/ --wait                    wait until all objects are ready\n  \
    orc apply -f k8s/ --applyset shop --prune   also delete objects that are no longer in the files")]
pub(crate) struct Apply {
    #[command(flatten)]
    files: FileFlags,
    /// Only show what would be done, validating on the client or the server
    #[arg(long, value_name = "MODE", value_enum, num_args = 0..=1, require_equals = true, default_missing_value = "client", default_value = "none", hide_default_value = true)]
    dry_run: DryRun,
    /// Take ownership of fields set by other field managers
    #[arg(long)]
    force_conflicts: bool,
    /// Name of the apply set that tracks these objects
    #[arg(long, value_name = "NAME")]
    applyset: Option<String>,
    /// Delete objects of the apply set that are no longer in the files
    #[arg(long, requires = "applyset")]
    prune: bool,
    /// Wait until all objects are ready
    #[arg(long)]
    wait: bool,
    /// Maximum time to wait
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = units::parse_duration)]
    timeout: Duration,
    /// Output format (name, json or yaml), instead of a status line per object
    #[arg(short, long, value_name = "FORMAT", value_enum)]
    output: Option<Output>,
    // Accepted for kubectl compatibility; orc always uses server-side apply.
    #[arg(long, hide = true)]
    server_side: bool,
    #[command(flatten)]
    protection: ProtectionFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl FileFlags {
    /// Reads and validates the manifests. On failure, the errors have already been printed.
    pub(super) async fn read(
        &self,
        session: &Session,
        cluster: &ClusterFlags,
        default_namespace: &str,
    ) -> std::result::Result<Vec<Manifest>, Failure> {
        let [sources, overrides] = match &session.member {
            Some(_) if cluster.kubeconfig.is_some() => {
                return Err(Error::invalid(
                    "`--kubeconfig` conflicts with a context group: select one member",
                )
                .into());
            }
            Some(member) => files::for_member(
                &self.files,
                self.recursive,
                &member.name,
                &member.group.members,
            )?,
            None => match session.endpoint.member_and_peers() {
                Some((name, peers)) if cluster.kubeconfig.is_none() => {
                    let (stdin, paths): (Vec<_>, Vec<_>) =
                        self.files.iter().cloned().partition(|file| file == "-");
                    let [sources, overrides] =
                        files::for_member(&paths, self.recursive, &name, &peers)?;
                    [[sources, stdin].concat(), overrides]
                }
                _ => [self.files.clone(), Vec::new()],
            },
        };
        let read = async |sources: &[String]| {
            files::read(sources, self.recursive)
                .await
                .map_err(|errors| fail_with(&errors))
        };
        let mut documents = read(&sources).await?;
        let shared = documents.len();
        documents.extend(read(&overrides).await?);
        let namespace = DefaultNamespace {
            name: self.namespace.as_deref().unwrap_or(default_namespace),
            is_explicit: self.namespace.is_some(),
        };
        let mut kinds = custom::in_files(&documents);
        if custom::are_used(&documents)
            && let Some(cluster) = cluster.connect(session).await?
        {
            kinds.extend(
                custom::in_cluster(&*cluster.objects)
                    .await
                    .map_err(Error::from)?,
            );
        }
        let parse = |documents| {
            manifests(documents, namespace, session.now(), &kinds)
                .map_err(|errors| fail_with(&errors))
        };
        let overrides = documents.split_off(shared);
        let objects = with_overrides(parse(documents)?, parse(overrides)?);
        match objects.is_empty() {
            true => Err(
                Error::invalid(format!("{}: no objects to apply", self.files.join(", "))).into(),
            ),
            false => Ok(objects),
        }
    }
}

/// Prints all errors and returns a silent failure.
pub(super) fn fail_with(errors: &[Error]) -> Failure {
    errors.iter().for_each(error::print);
    Failure::silent(1)
}

impl Apply {
    /// Initializes a cluster if there is none.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        or_interrupted(self.apply(session)).await
    }

    async fn apply(self, session: &Session) -> Outcome {
        if self.dry_run == DryRun::Client {
            let manifests = self.files.read(session, &self.cluster, "default").await?;
            return self.client_dry_run(&manifests);
        }
        let cluster = self.cluster.connect(session).await?;
        let default_namespace = cluster.as_ref().map_or("default", |found| &found.namespace);
        let mut manifests = self
            .files
            .read(session, &self.cluster, default_namespace)
            .await?;
        let cluster = match cluster {
            Some(cluster) => cluster,
            None if self.dry_run == DryRun::Server => return Err(no_cluster_error().into()),
            None => self.cluster.init(session).await?,
        };
        let namespace = self.files.namespace.as_ref().unwrap_or(&cluster.namespace);
        let set = self
            .applyset
            .as_ref()
            .map(|name| ApplySet::new(name, namespace));
        if let Some(set) = &set {
            set.label_members(&mut manifests);
        }
        let dry_run = self.dry_run == DryRun::Server;
        if let Some(set) = set.as_ref().filter(|_| !dry_run) {
            if self.prune {
                let unwanted = set.unwanted(&*cluster.objects, &manifests).await?;
                let data = data_of(&*cluster.objects, &unwanted).await?;
                self.protection
                    .confirm_in_cluster(session, &self.cluster, "deletes", &data)
                    .await?;
            }
            set.begin(&*cluster.objects, &manifests).await?;
        }
        let applied = self.send(&cluster, &manifests, dry_run).await;
        // An accepted app's port must close even if another object was rejected.
        let is_accepted = |app: &Manifest| {
            applied.iter().any(|Applied { object, .. }| {
                object.name() == app.object.name()
                    && object.kind() == app.object.kind()
                    && object.namespace() == app.object.namespace()
            })
        };
        let removed =
            prune::remove_obsolete(&*cluster.objects, &manifests, is_accepted, dry_run).await;
        for title in removed.map_err(Error::from)? {
            self.print_status(&title, ApplyOutcome::Pruned);
        }
        if applied.len() < manifests.len() {
            // The errors have been printed. Skip pruning, because the old objects may still be needed.
            return Err(Failure::silent(1));
        }
        if let Some(set) = set.filter(|_| self.prune) {
            for title in set.prune(&*cluster.objects, &manifests, dry_run).await? {
                self.print_status(&title, ApplyOutcome::Pruned);
            }
        }
        self.print(&applied)?;
        if (self.wait || session.member.is_some()) && !dry_run {
            self.wait_until_ready(&cluster, &manifests).await?;
        }
        Ok(OK)
    }

    fn client_dry_run(&self, manifests: &[Manifest]) -> Outcome {
        for manifest in manifests {
            out::warnings(&manifest.warnings);
        }
        for manifest in manifests.iter().filter(|_| !self.prints_objects()) {
            out::line(&match self.output {
                Some(Output::Name) => manifest.display_name(),
                _ => format!("{} is valid (dry run)", manifest.display_name()),
            });
        }
        let objects: Vec<&Object> = manifests.iter().map(|manifest| &manifest.object).collect();
        self.print_objects(&objects)?;
        Ok(OK)
    }

    /// Applies the manifests and prints the result of each. Rejected objects are reported and omitted from
    /// the return value.
    async fn send(&self, cluster: &Cluster, manifests: &[Manifest], dry_run: bool) -> Vec<Applied> {
        let options = send::options(dry_run, self.force_conflicts);
        let report =
            |manifest: &Manifest, result: std::result::Result<&Applied, Vec<Error>>| match result {
                Ok(sent) => {
                    out::warnings(&sent.warnings);
                    self.print_status(&manifest.display_name(), sent.outcome);
                }
                Err(errors) => errors.iter().for_each(error::print),
            };
        batch::apply(&*cluster.objects, manifests, &options, report).await
    }

    fn prints_objects(&self) -> bool {
        matches!(self.output, Some(Output::Json | Output::Yaml))
    }

    fn print_status(&self, title: &str, change: ApplyOutcome) {
        let suffix = match self.dry_run {
            DryRun::Server => " (server dry run)",
            DryRun::Client | DryRun::None => "",
        };
        match self.output {
            None => out::line(&format!("{title} {}{suffix}", change.as_str())),
            Some(Output::Name) => out::line(title),
            Some(Output::Json | Output::Yaml) => {}
        }
    }

    fn print(&self, applied: &[Applied]) -> Result<()> {
        let objects: Vec<&Object> = applied.iter().map(|sent| &sent.object).collect();
        self.print_objects(&objects)
    }

    /// Prints a single object as is, and several as a `List`.
    fn print_objects(&self, objects: &[&Object]) -> Result<()> {
        let value = match objects {
            [object] => json!(object),
            many => json!({"apiVersion": "v1", "kind": "List", "items": many}),
        };
        match self.output {
            Some(Output::Json) => {
                let text = serde_json::to_string_pretty(&value);
                out::line(&text.context(|| "serialize the objects")?);
            }
            Some(Output::Yaml) => out::bytes(document(&value)?.as_bytes()),
            Some(Output::Name) | None => {}
        }
        Ok(())
    }

    async fn wait_until_ready(&self, cluster: &Cluster, manifests: &[Manifest]) -> Result<()> {
        let awaited: Vec<WaitTarget> = manifests
            .iter()
            .map(|manifest| WaitTarget {
                subject: manifest.display_name(),
                target: manifest.target(),
            })
            .collect();
        let display = Progress::new(Mode::Auto, Ansi::Auto, "apply");
        let result =
            wait_until_ready(&*cluster.objects, &awaited, Some(self.timeout), &display).await;
        display.finish();
        result
    }
}
