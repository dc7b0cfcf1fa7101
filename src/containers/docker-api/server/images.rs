//! Handlers that list, inspect, tag and remove images.

use hyper::StatusCode;
use orc_base::{Error, Kind, Result, Time};
use orc_host::container::ContainerFilter;
use orc_host::image::Image;
use orc_host::storage::{DiskUsage, UsageQuery};
use orc_notation::glob::Glob;
use orc_notation::reference::{self, Reference};

use crate::convert::filter::{self, Filters, Label};
use crate::convert::{image, platform, time};
use crate::server::call::Call;
use crate::server::reply::{self, Reply};
use crate::wire::image::Summary;

/// `GET /images/json`
pub(crate) async fn list(call: Call) -> Result<Reply> {
    let mut filters = call.query.filters()?;
    // Before API 1.25, the reference filter was a separate parameter.
    if let Some(reference) = call.query.get("filter") {
        filters.add("reference", [reference.to_owned()]);
    }
    let list_filter = ListFilter::parse(&call, filters).await?;
    let extended = call.is_extended();
    let mut rows: Vec<_> = call
        .host
        .list_images()
        .await?
        .into_iter()
        .filter_map(|found| list_filter.apply(found))
        .map(|found| image::summary(&found, extended))
        .collect();
    if !extended {
        let mut usage = DiskUsage::default();
        if call.query.flag("shared-size") {
            let request = UsageQuery {
                images: true,
                ..UsageQuery::default()
            };
            usage = call.host.disk_usage(&request).await?;
        }
        add_usage(&call, &mut rows, &usage).await?;
        for row in &mut rows {
            if call.api_version < (1, 51) {
                row.containers = -1;
            }
            if call.api_version < (1, 43) && row.repo_tags.is_empty() && row.repo_digests.is_empty()
            {
                row.repo_tags.push("<none>:<none>".into());
                row.repo_digests.push("<none>@<none>".into());
            }
        }
    }
    reply::ok(&rows)
}

/// Fills in the number of containers and the shared size of each image.
pub(crate) async fn add_usage(call: &Call, rows: &mut [Summary], usage: &DiskUsage) -> Result<()> {
    let containers = call
        .host
        .list_containers(&ContainerFilter::everything())
        .await?;
    for row in rows {
        row.containers = containers
            .iter()
            .filter(|entry| entry.image_id == row.id)
            .count() as i64;
        row.virtual_size = virtual_size(call, row.size);
        if let Some(space) = usage.images.iter().find(|entry| entry.id == row.id) {
            row.shared_size = i64::try_from(space.shared_bytes.min(row.size)).unwrap_or(i64::MAX);
        }
    }
    Ok(())
}

/// `VirtualSize` was removed in API 1.44.
fn virtual_size(call: &Call, size: u64) -> Option<u64> {
    (call.api_version < (1, 44)).then_some(size)
}

/// Fails if the query specifies a platform and the image `name` is for another.
pub(crate) async fn check_platform(call: &Call, name: &str) -> Result<()> {
    let platforms = call
        .query
        .all("platform")
        .chain(call.query.all("platforms"));
    for json in platforms.filter(|json| !json.is_empty()) {
        platform::check(
            &platform::parse(json)?,
            name,
            &call.host.inspect_image(name).await?,
        )?;
    }
    Ok(())
}

/// Replaces the tag or digest of `name` with `tag`, which may be a digest.
pub(crate) fn with_tag(name: &str, tag: Option<&str>) -> String {
    let name = reference::familiar(name.trim_end_matches(':'));
    let (repository, ..) = reference::split(name);
    match tag {
        None => name.into(),
        Some(digest) if digest.contains(':') => format!("{repository}@{digest}"),
        Some(tag) => format!("{repository}:{tag}"),
    }
}

/// The filters of `GET /images/json`.
struct ListFilter {
    references: Vec<Glob>,
    dangling: Option<bool>,
    labels: Vec<Label>,
    /// The earliest of the `before` and `until` filters.
    before: Option<Time>,
    since: Option<Time>,
}

impl ListFilter {
    async fn parse(call: &Call, mut filters: Filters) -> Result<Self> {
        let (mut before, mut since) = (Vec::new(), Vec::new());
        for (key, times) in [("before", &mut before), ("since", &mut since)] {
            for name in filters.take(key) {
                times.extend(call.host.inspect_image(&name).await?.created);
            }
        }
        for text in filters.take("until") {
            before.extend(time::parse_parameter("until", &text, call.now())?);
        }
        let references = filters.take("reference");
        let list_filter = Self {
            references: references
                .iter()
                .map(|text| Glob::parse(text))
                .collect::<Result<_>>()?,
            dangling: filters.take_flag("dangling")?,
            labels: filters.take_labels("label"),
            before: before.into_iter().min(),
            since: since.into_iter().max(),
        };
        filters.finish()?;
        Ok(list_filter)
    }

    /// Returns the image if it matches, with only the tags and digests that match the `reference` filter.
    fn apply(&self, mut image: Image) -> Option<Image> {
        // An image with only a digest is listed both as dangling and as not dangling.
        let is_match = match self.dangling {
            Some(true) => image.tags.is_empty(),
            Some(false) => !image.tags.is_empty() || !image.digests.is_empty(),
            None => true,
        } && filter::has_labels(&image.config.labels, &self.labels)
            && self
                .before
                .is_none_or(|time| image.created.is_some_and(|created| created < time))
            && self.since.is_none_or(|time| image.created > Some(time));
        if !is_match {
            return None;
        }
        if !self.references.is_empty() {
            image.tags.retain(|name| self.matches_reference(name));
            image.digests.retain(|name| self.matches_reference(name));
            if image.tags.is_empty() && image.digests.is_empty() {
                return None;
            }
        }
        Some(image)
    }

    fn matches_reference(&self, name: &str) -> bool {
        let (repository, ..) = reference::split(name);
        self.references
            .iter()
            .any(|pattern| pattern.matches(name) || pattern.matches(repository))
    }
}

/// `GET /images/{..}/json`
pub(crate) async fn inspect(call: Call) -> Result<Reply> {
    check_platform(&call, &call.name).await?;
    let mut found = image::to_wire(&find(&call).await?, call.is_extended());
    if !call.is_extended() {
        image::add_legacy_members(&mut found, call.api_version);
    }
    found.virtual_size = virtual_size(&call, found.size);
    reply::ok(&found)
}

/// `GET /images/{..}/history`
pub(crate) async fn history(call: Call) -> Result<Reply> {
    check_platform(&call, &call.name).await?;
    reply::ok(&image::history(&find(&call).await?))
}

async fn find(call: &Call) -> Result<Image> {
    let found = call.host.inspect_image(&call.name).await;
    found.map_err(|error| malformed_or(call, error))
}

/// Docker answers 400 instead of 404 for a name that no image can have.
fn malformed_or(call: &Call, error: Error) -> Error {
    let hex = call.name.trim_start_matches("sha256:");
    let is_id = hex.bytes().all(|byte| byte.is_ascii_hexdigit());
    if error.kind() != Kind::NotFound || call.is_extended() || is_id {
        return error;
    }
    Reference::parse(&call.name).err().unwrap_or(error)
}

/// `POST /images/{..}/tag`
pub(crate) async fn tag(call: Call) -> Result<Reply> {
    let reference = with_tag(call.query.required("repo")?, call.query.get("tag"));
    call.host.tag_image(&call.name, &reference).await?;
    Ok(reply::empty(StatusCode::CREATED))
}

/// `DELETE /images/{..}`
pub(crate) async fn remove(call: Call) -> Result<Reply> {
    // `noprune` is ignored: it keeps parent images, which orc does not have.
    check_platform(&call, &call.name).await?;
    let removed = call
        .host
        .remove_image(&call.name, call.query.flag("force"))
        .await
        .map_err(|error| malformed_or(&call, error))?;
    let rows: Vec<_> = removed.iter().map(image::removal_to_wire).collect();
    reply::ok(&rows)
}
