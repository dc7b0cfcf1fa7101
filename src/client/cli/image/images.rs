//! `images`, `history`, `tag` and `rmi`.

use clap::Args;
use orc_base::{Error, Kind, Result, Time};
use orc_commands::exit::{OK, Outcome};
use orc_host::container::ContainerFilter;
use orc_host::image::{Image, Removal};
use orc_notation::flags::filter::{self, ListFilter};
use orc_notation::flags::time;
use orc_notation::glob;
use orc_notation::reference::Reference;
use orc_terminal::format::{Format, Row};
use orc_terminal::out;
use orc_terminal::views::{self, describe};

use crate::batch::for_each;
use crate::format_flags::{FormatFlags, Listing};
use crate::image::platform::PlatformFlag;
use crate::session::Session;

/// List images
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Include untagged images (always the case)
    #[arg(short, long, hide = true)]
    all: bool,
    /// Show digests
    #[arg(long)]
    digests: bool,
    /// Filter by reference=…, dangling=true, label=…, before=IMAGE, since=IMAGE or until=24h
    #[arg(short, long, value_name = "FILTER")]
    filter: Vec<String>,
    #[command(flatten)]
    format: FormatFlags,
    /// Do not truncate IDs
    #[arg(long)]
    no_trunc: bool,
    /// Print only IDs
    #[arg(short, long)]
    quiet: bool,
    /// List only images with this name
    #[arg(value_name = "REPOSITORY[:TAG]")]
    name: Option<String>,
}

impl List {
    fn format(&self) -> Result<Format> {
        if self.quiet {
            return Format::parse_lenient("{{.ID}}");
        }
        let text = self.format.format_string(Listing::Images);
        match (Listing::Images.format(text.as_deref())?, text) {
            (Format::CustomTable(template), Some(text))
                if self.digests && !template.uses("Digest") =>
            {
                Format::parse_lenient(&format!("{text}\t{{{{.Digest}}}}"))
            }
            (format, _) => Ok(format),
        }
    }

    /// Prints one row per image name.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        const KEYS: &[&str] = &["reference", "dangling", "before", "since", "until"];
        let mut filters = filter::list_filter(&self.filter, KEYS)?;
        let name = self.name.as_deref().filter(|name| !name.is_empty());
        filters
            .fields
            .extend(name.map(|name| ("reference".to_owned(), name.to_owned())));
        let format = self.format()?;
        let (host, now) = (session.host().await?, session.now());
        let images = host.list_images().await?;
        let range = CreatedRange::from_filter(&filters, &images, now)?;
        let containers = if format == Format::Json || format.uses("Containers") {
            host.list_containers(&ContainerFilter::everything()).await?
        } else {
            Vec::new()
        };
        let mut rows = Vec::new();
        for image in images
            .iter()
            .filter(|image| matches(&filters, image) && range.contains(image))
        {
            let container_count = containers
                .iter()
                .filter(|container| container.image_id == image.id)
                .count();
            let image_rows = describe::image(image, now, self.no_trunc).into_iter();
            let image_rows = image_rows.filter(|row| {
                filters.field_matches("reference", |name| row_matches_reference(row, name))
            });
            rows.extend(image_rows.map(|row| row.with("Containers", container_count.to_string())));
        }
        format.print(
            if self.digests {
                describe::DIGEST_COLUMNS
            } else {
                describe::IMAGE_COLUMNS
            },
            &rows,
        )?;
        Ok(OK)
    }
}

/// The creation time range selected by the `before`, `since` and `until` filters.
#[derive(Default)]
struct CreatedRange {
    before: Option<Time>,
    since: Option<Time>,
}

impl CreatedRange {
    fn from_filter(filters: &ListFilter, images: &[Image], now: Time) -> Result<Self> {
        let mut range = Self::default();
        for (key, value) in &filters.fields {
            let before = match key.as_str() {
                "until" => Some(time::parse(value, now)?),
                "before" => find(images, value)?.created,
                "since" => {
                    range.since = range.since.max(find(images, value)?.created);
                    None
                }
                _ => None,
            };
            range.before = range.before.into_iter().chain(before).min();
        }
        Ok(range)
    }

    fn contains(&self, image: &Image) -> bool {
        self.before
            .is_none_or(|time| image.created.is_some_and(|created| created < time))
            && self.since.is_none_or(|time| image.created > Some(time))
    }
}

/// Finds an image by name or ID prefix.
fn find<'a>(images: &'a [Image], name: &str) -> Result<&'a Image> {
    let familiar = Reference::parse(name).map(|reference| reference.familiar());
    let is_named = |image: &&Image| {
        let mut names = image.tags.iter().chain(&image.digests);
        names.any(|known| familiar.as_ref().is_ok_and(|name| name == known))
    };
    let has_id = |image: &&Image| {
        let hex = image.id.trim_start_matches("sha256:");
        hex.starts_with(name.trim_start_matches("sha256:"))
    };
    let found = images
        .iter()
        .find(is_named)
        .or_else(|| images.iter().find(has_id));
    found.ok_or_else(|| Error::not_found(format!("No such image: {name}")))
}

fn matches(filters: &ListFilter, image: &Image) -> bool {
    filters.labels_match(&image.config.labels)
        && match filters.dangling {
            Some(true) => image.tags.is_empty(),
            Some(false) => !image.tags.is_empty() || !image.digests.is_empty(),
            None => true,
        }
}

fn row_matches_reference(row: &Row, name: &str) -> bool {
    let field = |key: &str| {
        let found = row.fields.iter().find(|(field, _)| *field == key);
        found
            .and_then(|(_, value)| value.as_str())
            .unwrap_or_default()
    };
    let repository = field("Repository");
    let names = [
        repository.to_owned(),
        format!("{repository}:{}", field("Tag")),
        format!("{repository}@{}", field("Digest")),
    ];
    repository != "<none>" && names.iter().any(|candidate| glob::matches(name, candidate))
}

/// Show the history of an image
#[derive(Debug, Args)]
pub(crate) struct History {
    /// Output format: table, json, or a Go template such as '{{.CreatedBy}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Print human-readable sizes and dates; `--human=false` for scripts
    #[arg(short = 'H', long, default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set, value_name = "BOOL")]
    human: bool,
    /// Do not truncate instructions
    #[arg(long)]
    no_trunc: bool,
    /// Print only IDs
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    platform: PlatformFlag,
    /// Image name or ID
    image: String,
}

impl History {
    /// Prints the newest entry first.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let format = Format::parse(self.format.as_deref(), false)?;
        let host = session.host().await?;
        self.platform
            .check(&*host, std::slice::from_ref(&self.image))
            .await?;
        let image = host.inspect_image(&self.image).await?;
        let now = session.now();
        let rows = views::history::rows(&image, now, self.no_trunc, self.human);
        if self.quiet {
            let ids = rows
                .iter()
                .filter_map(|row| row.to_json()["ID"].as_str().map(str::to_owned));
            ids.for_each(|id| out::line(&id));
            return Ok(OK);
        }
        format.print(views::history::COLUMNS, &rows)?;
        Ok(OK)
    }
}

/// Add a tag to an image
#[derive(Debug, Args)]
pub(crate) struct Tag {
    /// Source image
    #[arg(value_name = "IMAGE")]
    image: String,
    /// New name and optional tag
    #[arg(value_name = "NAME[:TAG]")]
    name: String,
}

impl Tag {
    /// Prints nothing, as Docker does.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        session
            .host()
            .await?
            .tag_image(&self.image, &self.name)
            .await?;
        Ok(OK)
    }
}

/// Remove images
#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// Remove images even if stopped containers use them
    #[arg(short, long)]
    force: bool,
    // Accepted for Docker compatibility. Builds create no intermediate images, so there are no untagged
    // parents to prune.
    #[arg(long, hide = true)]
    no_prune: bool,
    #[command(flatten)]
    platform: PlatformFlag,
    /// Image names or IDs
    #[arg(required = true, value_name = "IMAGE")]
    images: Vec<String>,
}

impl Remove {
    /// Sequential, so that removing the last of several names deletes the image.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let host = session.host().await?;
        self.platform.check(&*host, &self.images).await?;
        let mut outcome = Ok(OK);
        for image in &self.images {
            let host = &host;
            let removed = for_each(std::slice::from_ref(image), |image| async move {
                let removals = host.remove_image(&image, self.force).await;
                match removals {
                    Err(error) if error.kind() == Kind::NotFound && self.force => Ok(String::new()),
                    other => Ok(format_removals(&other?)),
                }
            });
            outcome = removed.await.and(outcome);
        }
        outcome
    }
}

fn format_removals(removals: &[Removal]) -> String {
    let line = |removal: &Removal| match removal {
        Removal::Untagged(name) => format!("Untagged: {name}"),
        Removal::Deleted(id) => format!("Deleted: {id}"),
    };
    removals.iter().map(line).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_removals_like_docker() {
        let removals = [
            Removal::Untagged("a:b".into()),
            Removal::Deleted("sha256:1".into()),
        ];
        assert_eq!(
            format_removals(&removals),
            "Untagged: a:b\nDeleted: sha256:1"
        );
    }
}
