//! `compose publish`: pushes the project to a registry as an OCI artifact, for `docker compose -f oci://…`.
//!
//! The project's built images are pushed first, then the document from `orc_compose::output::publish`. The
//! user must confirm potentially sensitive content before anything is pushed.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use orc_base::{Error, Result};
use orc_commands::exit::{OK, Outcome};
use orc_compose::events::{ResourceEvent, Status};
use orc_compose::output::publish::publication;
use orc_deploy::images::pin::resolve_digests;
use orc_deploy::images::publish;
use orc_deploy::images::transfer::{images_to_push, push};
use orc_terminal::{escape, out, prompt};

use crate::project::ProjectFlags;
use crate::session::Session;

/// OCI image specification versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum OciVersion {
    /// Identify the artifact by its config media type
    #[value(name = "1.0")]
    V1_0,
    /// Identify the artifact by its artifact type
    #[value(name = "1.1")]
    V1_1,
}

/// Publish the project to a registry as an OCI artifact
#[derive(Debug, Args)]
pub(crate) struct Publish {
    /// Publish the project and its images as one application
    #[arg(long, hide = true)]
    app: bool,
    /// OCI image specification version; by default 1.1, falling back to 1.0 if the registry rejects it
    #[arg(long, value_enum, value_name = "VERSION")]
    oci_version: Option<OciVersion>,
    /// Pin image tags to their current digests
    #[arg(long)]
    resolve_image_digests: bool,
    /// Include environment variable values and `env_file` contents
    #[arg(long)]
    with_env: bool,
    /// Do not prompt for confirmation
    #[arg(short = 'y', long, alias = "y")]
    yes: bool,
    /// Accepted with a warning; the daemon decides which registries are insecure
    #[arg(long, hide = true)]
    insecure_registry: bool,
    /// Repository to publish to
    #[arg(value_name = "REPOSITORY[:TAG]")]
    repository: String,
}

impl Publish {
    /// Prints the repository with the digest of the published artifact.
    pub(crate) async fn run(self, session: &Session, flags: ProjectFlags) -> Outcome {
        if self.insecure_registry {
            out::warning(
                "`--insecure-registry` is ignored: list the registry under `insecure-registries` in daemon.json",
            );
        }
        if self.app {
            return Err(Error::unsupported(
                "`--app` is not supported: images are pushed under their own names, which the published file references",
            )
            .into());
        }
        let all_profiles = ProjectFlags {
            profile: vec!["*".into()],
            ..flags.clone()
        };
        let options = all_profiles.load_options(&[])?;
        // Validate the project and collect its sensitive content before pushing anything.
        let unpinned = publication(&options, self.with_env, &BTreeMap::new())?;
        let project = all_profiles.load(&[])?;
        project.check_publishable("publish")?;
        let images: Vec<String> = images_to_push(&project, &project.select(&[])?)
            .into_keys()
            .collect();
        self.confirm(&unpinned.disclosures).await?;
        if flags.run_options().prints_steps() {
            let push = |image: &String| out::line(&format!("push {image}"));
            images.iter().for_each(push);
            out::line(&format!("publish {}", self.repository));
            return Ok(OK);
        }
        let host = session.host().await?;
        push(&host, flags.run_options(), &images)
            .await
            .into_iter()
            .collect::<Result<()>>()?;
        let display = flags.run_options().display("publish");
        let report = |status, text: &str| {
            display.report(&ResourceEvent::new(&self.repository, status, text));
        };
        report(Status::Working, "publishing");
        if flags.dry_run {
            report(Status::Done, "published");
            return Ok(OK);
        }
        let published = if self.resolve_image_digests {
            let images = resolve_digests(&*host, &project, flags.parallelism()).await?;
            publication(&options, self.with_env, &images)?
        } else {
            unpinned
        };
        let legacy = self.oci_version.map(|version| version == OciVersion::V1_0);
        let digest = publish::push(&*host, &self.repository, &published, legacy).await?;
        report(Status::Done, "published");
        out::line(&format!("{}@{digest}", self.repository));
        Ok(OK)
    }

    /// Prompts if there is sensitive content. Fails unless the user confirms.
    async fn confirm(&self, warnings: &[String]) -> Result<()> {
        if warnings.is_empty() || self.yes {
            return Ok(());
        }
        let list: String = warnings
            .iter()
            .map(|concern| format!("\n  {}", escape::line(concern)))
            .collect();
        let warning = format!(
            "Anyone with read access to {} will see:{list}",
            self.repository
        );
        if !prompt::confirm_async(warning).await? {
            return Err(Error::denied(
                "nothing was published: use `-y` to publish anyway, or remove this from the files",
            ));
        }
        Ok(())
    }
}
