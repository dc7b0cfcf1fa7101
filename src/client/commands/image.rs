//! Pulls and pushes images with progress, and checks local ones.

use futures_util::StreamExt;
use orc_base::{Error, Kind, Result};
use orc_host::Host;
use orc_host::image::{Image, Progress as Step};
use orc_host::stream::Stream;
use orc_notation::reference::{self, Reference};
use orc_registry::oci::platform::Platform;
use orc_terminal::color::Ansi;
use orc_terminal::progress::{Mode, Progress, TICK_INTERVAL};

/// The result of a transfer.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The ID of the resulting image.
    pub image: Option<String>,
    /// The last status message that is not about a single layer.
    pub status: Option<String>,
    /// The line of a pull that reports the digest.
    pub digest: Option<String>,
}

/// Pulls `reference`, with the registry credentials from Docker's `config.json`.
pub async fn pull(
    host: &dyn Host,
    reference: &str,
    platform: Option<&str>,
    mode: Mode,
) -> Result<Summary> {
    // No context is added, because registry errors already include the full reference.
    let steps = host.pull_image(reference, platform, None).await?;
    show_progress(steps, mode, "pull", &format!("Image {reference}")).await
}

/// Displays the progress of a transfer until it ends.
pub async fn show_progress(
    mut steps: Stream<Step>,
    mode: Mode,
    operation: &str,
    subject: &str,
) -> Result<Summary> {
    let display = Progress::new(mode, Ansi::Auto, operation);
    let mut ticker = tokio::time::interval(TICK_INTERVAL);
    let mut summary = Summary::default();
    let result = loop {
        tokio::select! {
            step = steps.next() => match step {
                None => break Ok(summary),
                Some(Err(error)) => break Err(error),
                Some(Ok(step)) => {
                    display.transfer(subject, &step);
                    summary.image = step.image.or(summary.image);
                    if step.status.starts_with("Digest: ") {
                        summary.digest = Some(step.status);
                    } else if step.layer.is_none() && !step.status.is_empty() {
                        summary.status = Some(step.status);
                    }
                }
            },
            _ = ticker.tick() => display.tick(),
        }
    };
    display.end_transfer(subject, result.is_ok());
    display.finish();
    result
}

pub async fn push(host: &dyn Host, reference: &str, mode: Mode) -> Result<Summary> {
    let steps = host.push_image(reference, None).await?;
    show_progress(steps, mode, "push", &format!("Image {reference}")).await
}

/// The local tags of a repository, sorted; `NotFound` if there are none.
pub async fn local_tags(host: &dyn Host, repository: &Reference) -> Result<Vec<Reference>> {
    let images = host.list_images().await?;
    let tags = images.iter().flat_map(|image| &image.tags);
    let mut tags: Vec<_> = tags.filter_map(|tag| Reference::parse(tag).ok()).collect();
    tags.retain(|tag| tag.name() == repository.name());
    tags.sort();
    if tags.is_empty() {
        let name = repository.familiar_name();
        return Err(Error::not_found(format!("no local image named {name}")));
    }
    Ok(tags)
}

/// Replaces each name that has neither tag nor digest with the local tags of that repository, if there are any.
pub async fn with_all_tags(host: &dyn Host, names: &[String]) -> Result<Vec<String>> {
    let mut all = Vec::new();
    for name in names {
        let is_bare = matches!(reference::split(name), (_, None, None));
        let tags = match Reference::parse(name) {
            Ok(repository) if is_bare => local_tags(host, &repository).await,
            _ => Err(Error::not_found("not a repository")),
        };
        match tags {
            Err(error) if error.kind() == Kind::NotFound => all.push(name.clone()),
            tags => all.extend(tags?.iter().map(Reference::familiar)),
        }
    }
    Ok(all)
}

/// Whether the image is present locally.
pub async fn exists(host: &dyn Host, name: &str) -> Result<bool> {
    match host.inspect_image(name).await {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == Kind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

fn require_platform(name: &str, image: &Image, accepted: &[Platform]) -> Result<()> {
    let actual = Platform::new(&image.os, &image.architecture, &image.variant);
    match accepted
        .iter()
        .any(|accepted| accepted.normalised() == actual)
    {
        true => Ok(()),
        false => {
            let accepted: Vec<String> = accepted.iter().map(Platform::to_string).collect();
            Err(Error::not_found(format!(
                "image {name} has platform {actual}, not {}",
                accepted.join(" or ")
            )))
        }
    }
}

/// Parses a platform. A bare `linux` gets the daemon's `architecture`.
pub(crate) fn parse_platform(text: &str, architecture: &str) -> Result<Platform> {
    if text == "linux" {
        Ok(Platform::new(text, architecture, ""))
    } else {
        text.parse()
    }
}

/// `NotFound` if one of the images has none of the `platforms`. Images that do not exist are skipped.
pub async fn check_platform(
    host: &dyn Host,
    images: &[String],
    platforms: &[String],
) -> Result<()> {
    if platforms.is_empty() {
        return Ok(());
    }
    let architecture = host.info().await?.architecture;
    let accepted = platforms
        .iter()
        .map(|text| parse_platform(text, &architecture));
    let accepted: Vec<Platform> = accepted.collect::<Result<_>>()?;
    for name in images {
        match host.inspect_image(name).await {
            Ok(image) => require_platform(name, &image, &accepted)?,
            Err(error) if error.kind() == Kind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_bare_name_stands_for_all_its_tags() {
        let host = orc_host::fake::FakeHost::new(std::sync::Arc::new(orc_base::clock::SystemClock));
        for name in ["app:1", "app:2", "db:1", "db:2"] {
            host.add_image(name, Default::default());
        }
        let names = ["app", "db:2", "0123abc"].map(String::from);
        assert_eq!(
            with_all_tags(&host, &names).await.unwrap(),
            ["app:1", "app:2", "db:2", "0123abc"]
        );
    }

    #[test]
    fn rejects_image_of_another_platform() {
        let image = Image {
            id: String::new(),
            tags: Vec::new(),
            digests: Vec::new(),
            created: None,
            pulled: None,
            size_bytes: 0,
            architecture: "arm64".into(),
            variant: "v8".into(),
            os: "linux".into(),
            config: Default::default(),
            layers: Vec::new(),
            layer_sizes: Vec::new(),
            author: String::new(),
            history: Vec::new(),
        };
        let platform = |text: &str| text.parse::<Platform>();
        for good in ["linux/arm64", "arm64", "linux/arm64/v8", "linux/aarch64"] {
            require_platform("a", &image, &[platform(good).unwrap()]).unwrap();
        }
        let error = require_platform("a", &image, &[platform("linux/amd64").unwrap()]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "image a has platform linux/arm64, not linux/amd64"
        );
        assert!(platform("linux/").is_err());
    }
}
