//! Image transfer commands: `pull`, `push`, `import`, `save` and `load`.

use std::path::{Path, PathBuf};

use clap::Args;
use futures_util::StreamExt;
use orc_base::{Error, Result};
use orc_commands::archive;
use orc_commands::exit::{OK, Outcome};
use orc_commands::image::{self, show_progress};
use orc_host::Host;
use orc_host::image::{ImportSource, ImportTar};
use orc_notation::reference::Reference;
use orc_terminal::progress::Mode;
use orc_terminal::{escape, out, terminal};

use crate::container::flags::Pull as PullPolicy;
use crate::image::platform::PlatformFlag;
use crate::image::trust::TrustFlag;
use crate::session::Session;

fn progress_mode(quiet: bool) -> Mode {
    if quiet { Mode::Quiet } else { Mode::Auto }
}

/// Scripts for Docker take the digest from these lines.
fn print_summary(summary: &image::Summary, as_docker: bool) {
    let digest = summary.digest.iter().filter(|_| as_docker);
    for line in digest.chain(&summary.status) {
        out::line(&escape::line(line));
    }
}

/// Pull an image from a registry
#[derive(Debug, Args)]
pub(crate) struct Pull {
    /// Require the image to match this platform
    #[arg(
        long,
        env = "DOCKER_DEFAULT_PLATFORM",
        hide_env = true,
        value_name = "OS/ARCH"
    )]
    platform: Option<String>,
    /// Pull policy: always, missing or never
    #[arg(
        long,
        value_name = "WHEN",
        default_value = "always",
        hide_default_value = true
    )]
    policy: PullPolicy,
    /// Pull all tags of the repository
    #[arg(short, long)]
    all_tags: bool,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    trust: TrustFlag,
    /// Image reference
    #[arg(value_name = "IMAGE")]
    image: String,
}

impl Pull {
    /// Prints the pull status and the fully qualified reference.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        self.trust.check(&self.image)?;
        let host = session.host().await?;
        if !self.all_tags {
            return Ok(self
                .pull_image(session, &*host, &Reference::parse(&self.image)?)
                .await?);
        }
        let repository = parse_repository(&self.image)?;
        let name = repository.familiar_name();
        for tag in host.list_tags(&name, None).await? {
            self.pull_image(session, &*host, &repository.with_tag(&tag)?)
                .await?;
        }
        Ok(OK)
    }

    async fn pull_image(
        &self,
        session: &Session,
        host: &dyn Host,
        image: &Reference,
    ) -> Result<u8> {
        let name = image.familiar();
        let is_local = match self.policy {
            PullPolicy::Always => false,
            PullPolicy::Missing | PullPolicy::Never => image::exists(host, &name).await?,
        };
        if self.policy == PullPolicy::Never && !is_local {
            return Err(Error::not_found(format!(
                "image {name} not found locally, and `--policy never` prevents pulling it"
            )));
        }
        if !is_local {
            let platform = self.platform.as_deref().filter(|text| !text.is_empty());
            let summary = image::pull(host, &name, platform, progress_mode(self.quiet)).await?;
            if !self.quiet {
                print_summary(&summary, session.endpoint.client.as_docker);
            }
        }
        out::line(&image.to_string());
        Ok(OK)
    }
}

/// Parses a repository name for `--all-tags`, rejecting a tag or digest.
fn parse_repository(text: &str) -> Result<Reference> {
    let reference = Reference::parse(text)?;
    let has_version = text.contains('@')
        || text
            .rsplit('/')
            .next()
            .is_some_and(|last| last.contains(':'));
    match has_version {
        true => Err(Error::invalid(
            "a tag or digest cannot be used with `--all-tags`",
        )),
        false => Ok(reference),
    }
}

/// Push an image to a registry
#[derive(Debug, Args)]
pub(crate) struct Push {
    /// Push all tags of the repository
    #[arg(short, long)]
    all_tags: bool,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    platform: PlatformFlag,
    #[command(flatten)]
    trust: TrustFlag,
    /// Image reference
    #[arg(value_name = "IMAGE")]
    image: String,
}

impl Push {
    /// Prints the fully qualified reference, as `docker` after the digest.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        self.trust.check_push()?;
        let host = session.host().await?;
        if !self.all_tags {
            return Ok(self
                .push_image(session, &*host, &Reference::parse(&self.image)?)
                .await?);
        }
        for tag in image::local_tags(&*host, &parse_repository(&self.image)?).await? {
            self.push_image(session, &*host, &tag).await?;
        }
        Ok(OK)
    }

    async fn push_image(
        &self,
        session: &Session,
        host: &dyn Host,
        image: &Reference,
    ) -> Result<u8> {
        let name = image.familiar();
        self.platform
            .check(host, std::slice::from_ref(&name))
            .await?;
        let summary = image::push(host, &name, progress_mode(self.quiet)).await?;
        if !self.quiet && session.endpoint.client.as_docker {
            print_summary(&summary, true);
        }
        out::line(&image.to_string());
        Ok(OK)
    }
}

/// Create an image from a root filesystem tar archive
#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Apply a Dockerfile instruction to the image: 'CMD ["sh"]', 'ENV A=b'
    #[arg(short, long, value_name = "INSTRUCTION")]
    change: Vec<String>,
    /// Commit message for the image history
    #[arg(short, long)]
    message: Option<String>,
    /// Platform of the image; the default is the host's
    #[arg(long, value_name = "OS/ARCH")]
    platform: Option<String>,
    /// Archive path or URL (http:// or https://), or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Name and optional tag of the new image
    #[arg(value_name = "NAME[:TAG]")]
    name: Option<String>,
}

impl Import {
    /// Prints the image ID.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let source = ImportSource {
            tar: match self.file.to_str().filter(|name| is_url(name)) {
                Some(url) => ImportTar::Remote(url.to_owned()),
                None => ImportTar::Sent(archive::read(&self.file).await?),
            },
            reference: self.name,
            platform: self.platform,
            changes: self.change,
            message: self.message,
        };
        let steps = session.host().await?.import_image(source).await?;
        match show_progress(steps, Mode::Quiet, "import", "Image")
            .await?
            .image
        {
            Some(id) => out::line(&id),
            None => {
                return Err(Error::internal(
                    "the daemon did not return the ID of the imported image",
                )
                .into());
            }
        }
        Ok(OK)
    }
}

/// Save images to a tar archive
#[derive(Debug, Args)]
pub(crate) struct Save {
    /// Write to this file instead of standard output
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    platform: PlatformFlag,
    /// Image names or IDs
    #[arg(required = true, value_name = "IMAGE")]
    images: Vec<String>,
}

impl Save {
    /// The output file is written atomically.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        archive::check_output(self.output.as_deref())?;
        let host = session.host().await?;
        let images = image::with_all_tags(&*host, &self.images).await?;
        self.platform.check(&*host, &images).await?;
        let chunks = host.save_images(&images).await?;
        archive::save(chunks, self.output.as_deref()).await?;
        Ok(OK)
    }
}

/// Load images from a tar archive created by `save`
#[derive(Debug, Args)]
pub(crate) struct Load {
    /// Read from this file instead of standard input
    #[arg(short, long, value_name = "FILE")]
    input: Option<PathBuf>,
    #[command(flatten)]
    platform: PlatformFlag,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
}

impl Load {
    /// Prints the loaded images to stdout.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        if self.input.is_none() && terminal::stdin_is_terminal() {
            return Err(Error::invalid(
                "no archive specified: use `-i FILE`, or redirect the input",
            )
            .into());
        }
        let tar = archive::read(self.input.as_deref().unwrap_or(Path::new("-"))).await?;
        let host = session.host().await?;
        let mut steps = host.load_images(tar).await?;
        let mut loaded = Vec::new();
        while let Some(step) = steps.next().await {
            let step = step?;
            let is_status = step.layer.is_none() && !step.status.is_empty();
            if is_status && (!self.quiet || step.image.is_some()) {
                out::line(&escape::line(&step.status));
            }
            loaded.extend(step.image);
        }
        self.platform.check(&*host, &loaded).await?;
        Ok(OK)
    }
}

/// Whether the source is a URL, which the daemon downloads.
fn is_url(name: &str) -> bool {
    name.starts_with("http://") || name.starts_with("https://")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_tags_requires_a_bare_repository() {
        for good in ["busybox", "localhost:5000/a", "ghcr.io/a/b"] {
            parse_repository(good).unwrap();
        }
        for bad in ["busybox:1", "localhost:5000/a:1", "a@sha256:00", ""] {
            assert!(parse_repository(bad).is_err(), "{bad}");
        }
    }
}
