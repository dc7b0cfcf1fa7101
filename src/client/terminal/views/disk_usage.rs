//! The views of `system df`.

use std::collections::BTreeMap;

use orc_base::{Result, Time, units};
use orc_host::container::Container;
use orc_host::image::Image;
use orc_host::storage::DiskUsage;
use orc_host::volume::Volume;
use serde_json::Value;

use crate::format::{Column, Format, Row};
use crate::out;
use crate::views::describe;

/// The columns of the summary.
pub const COLUMNS: &[Column] = &[
    ("TYPE", "Type"),
    ("TOTAL", "TotalCount"),
    ("ACTIVE", "Active"),
    ("SIZE", "Size"),
    ("RECLAIMABLE", "Reclaimable"),
];

const IMAGE_COLUMNS: &[Column] = &[
    ("REPOSITORY", "Repository"),
    ("TAG", "Tag"),
    ("IMAGE ID", "ID"),
    ("CREATED", "CreatedSince"),
    ("SIZE", "Size"),
    ("SHARED SIZE", "SharedSize"),
    ("UNIQUE SIZE", "UniqueSize"),
    ("CONTAINERS", "Containers"),
];

const CONTAINER_COLUMNS: &[Column] = &[
    ("CONTAINER ID", "ID"),
    ("IMAGE", "Image"),
    ("COMMAND", "Command"),
    ("LOCAL VOLUMES", "LocalVolumes"),
    ("SIZE", "Size"),
    ("CREATED", "RunningFor"),
    ("STATUS", "Status"),
    ("NAMES", "Names"),
];

const VOLUME_COLUMNS: &[Column] = &[
    ("VOLUME NAME", "Name"),
    ("LINKS", "Links"),
    ("SIZE", "Size"),
];

const CACHE_COLUMNS: &[Column] = &[
    ("CACHE ID", "ID"),
    ("CACHE TYPE", "CacheType"),
    ("SIZE", "Size"),
    ("CREATED", "CreatedSince"),
    ("LAST USED", "LastUsedSince"),
    ("USAGE", "UsageCount"),
    ("SHARED", "Shared"),
];

/// Disk usage and the objects that it refers to.
pub struct Report {
    pub usage: DiskUsage,
    pub images: Vec<Image>,
    pub containers: Vec<Container>,
    pub volumes: Vec<Volume>,
    /// The time that ages are relative to.
    pub now: Time,
}

impl Report {
    fn container_count(&self, image: &str) -> usize {
        let containers = self.containers.iter();
        containers.filter(|item| item.image_id == image).count()
    }

    fn volume_links(&self) -> BTreeMap<&str, usize> {
        let mut links = BTreeMap::new();
        for container in &self.containers {
            let names = container.mounts.iter();
            for name in names.filter_map(|mount| mount.name.as_deref()) {
                *links.entry(name).or_insert(0) += 1;
            }
        }
        links
    }

    /// One row per kind of object.
    pub fn summary(&self) -> Vec<Row> {
        let (usage, links) = (&self.usage, self.volume_links());
        let used_images = usage
            .images
            .iter()
            .filter(|item| self.container_count(&item.id) > 0);
        let is_running = |id: &str| {
            let mut containers = self.containers.iter();
            containers.any(|item| item.id == id && item.state.is_running())
        };
        let container_bytes: u64 = usage.containers.iter().map(|item| item.bytes).sum();
        let stopped = usage.containers.iter().filter(|item| !is_running(&item.id));
        let bytes = |item: &orc_host::storage::VolumeUsage| item.bytes.unwrap_or(0);
        let linked =
            |item: &&orc_host::storage::VolumeUsage| links.contains_key(item.name.as_str());
        let volume_bytes: u64 = usage.volumes.iter().map(bytes).sum();
        let used_volume_bytes: u64 = usage.volumes.iter().filter(linked).map(bytes).sum();
        let cache = usage.build_cache.iter();

        let mut rows = vec![
            row(
                "Images",
                (usage.images.len(), used_images.count()),
                usage.images_bytes,
                usage.images_unused_bytes,
            ),
            row(
                "Containers",
                (
                    usage.containers.len(),
                    usage
                        .containers
                        .iter()
                        .filter(|item| is_running(&item.id))
                        .count(),
                ),
                container_bytes,
                stopped.map(|item| item.bytes).sum(),
            ),
            row(
                "Local Volumes",
                (
                    usage.volumes.len(),
                    usage.volumes.iter().filter(linked).count(),
                ),
                volume_bytes,
                volume_bytes - used_volume_bytes,
            ),
            row(
                "Build Cache",
                (
                    cache.len(),
                    cache.clone().filter(|item| item.in_use).count(),
                ),
                usage.build_cache_bytes,
                self.reclaimable_cache_bytes(),
            ),
        ];
        let count = usage.standbys.len();
        if count > 0 {
            rows.push(row(
                "Standby Copies",
                (count, count),
                usage.standbys.iter().map(bytes).sum(),
                0,
            ));
        }
        rows
    }

    /// Prints one table per kind of object.
    pub fn print(&self) -> Result<()> {
        let sections = [
            ("Images space usage:", IMAGE_COLUMNS, self.image_rows()),
            (
                "Containers space usage:",
                CONTAINER_COLUMNS,
                self.container_rows(),
            ),
            (
                "Local Volumes space usage:",
                VOLUME_COLUMNS,
                self.volume_rows(),
            ),
        ];
        for (title, columns, rows) in sections {
            out::line(&format!("{title}\n"));
            Format::Table.print(columns, &rows)?;
            out::line("");
        }
        let cache = units::format_bytes(self.usage.build_cache_bytes);
        out::line(&format!("Build cache usage: {cache}\n"));
        Format::Table.print(CACHE_COLUMNS, &self.cache_rows())?;
        if !self.usage.standbys.is_empty() {
            let sizes = self.usage.standbys.iter().filter_map(|copy| copy.bytes);
            out::line(&format!(
                "\nStandby copies: {}",
                units::format_bytes(sizes.sum::<u64>())
            ));
        }
        let other = units::format_bytes(self.usage.other_bytes);
        out::line(&format!("\nLogs, metadata and downloads: {other}"));
        Ok(())
    }

    /// The detailed tables as the fields of a single row.
    pub fn details(&self) -> Row {
        let rows = |rows: Vec<Row>| -> Vec<Value> { rows.iter().map(Row::to_json).collect() };
        Row::default()
            .with("Images", rows(self.image_rows()))
            .with("Containers", rows(self.container_rows()))
            .with("Volumes", rows(self.volume_rows()))
            .with("BuildCache", rows(self.cache_rows()))
            .with("Other", units::format_bytes(self.usage.other_bytes))
    }

    fn image_rows(&self) -> Vec<Row> {
        let rows = self.images.iter().flat_map(|image| {
            let usage = self.usage.images.iter().find(|item| item.id == image.id);
            let (total, shared) = usage.map_or((0, 0), |item| (item.bytes, item.shared_bytes));
            let container_count = self.container_count(&image.id);
            let rows = describe::image(image, self.now, false);
            rows.into_iter().map(move |mut row| {
                row.set("Size", units::format_bytes(total));
                row.with("SharedSize", units::format_bytes(shared))
                    .with("UniqueSize", units::format_bytes(total - shared))
                    .with("Containers", container_count.to_string())
            })
        });
        rows.collect()
    }

    fn container_rows(&self) -> Vec<Row> {
        let rows = self.containers.iter().map(|container| {
            let mut usages = self.usage.containers.iter();
            let usage = usages.find(|item| item.id == container.id);
            let mut row = describe::container(container, self.now, false);
            row.set(
                "Size",
                units::format_bytes(usage.map_or(0, |item| item.bytes)),
            );
            row
        });
        rows.collect()
    }

    fn volume_rows(&self) -> Vec<Row> {
        let links = self.volume_links();
        let rows = self.usage.volumes.iter().map(|volume| {
            let container_count = links.get(volume.name.as_str()).copied().unwrap_or(0);
            let size = volume.bytes.map_or("N/A".into(), units::format_bytes);
            let found = self.volumes.iter().find(|item| item.name == volume.name);
            let row = found.map(describe::volume).unwrap_or_default();
            row.with("Name", volume.name.clone())
                .with("Links", container_count.to_string())
                .with("Size", size)
        });
        rows.collect()
    }

    /// The output of `builder du`.
    pub fn print_build_cache(&self) -> Result<()> {
        Format::Table.print(CACHE_COLUMNS, &self.cache_rows())?;
        let [reclaimable, total] =
            [self.reclaimable_cache_bytes(), self.usage.build_cache_bytes].map(units::format_bytes);
        out::line(&format!("Reclaimable:\t{reclaimable}\nTotal:\t\t{total}"));
        Ok(())
    }

    fn reclaimable_cache_bytes(&self) -> u64 {
        let used_cache_bytes: u64 = self
            .usage
            .build_cache
            .iter()
            .filter(|item| item.in_use && !item.shared)
            .map(|item| item.bytes)
            .sum();
        self.usage
            .build_cache_bytes
            .saturating_sub(used_cache_bytes)
    }

    fn cache_rows(&self) -> Vec<Row> {
        let rows = self.usage.build_cache.iter().map(|item| {
            Row::default()
                .with("ID", describe::short_id(&item.id))
                .with("CacheType", item.kind.clone())
                .with("Size", units::format_bytes(item.bytes))
                .with("CreatedSince", describe::ago(item.created, self.now))
                .with("LastUsedSince", describe::ago(item.last_used, self.now))
                .with("UsageCount", item.uses.to_string())
                .with("Shared", item.shared.to_string())
                .with("InUse", item.in_use.to_string())
                .with("Description", item.description.clone())
        });
        rows.collect()
    }
}

fn row(kind: &str, counts: (usize, usize), bytes: u64, reclaimable: u64) -> Row {
    let share = match bytes {
        0 => String::new(),
        _ => format!(" ({}%)", reclaimable.saturating_mul(100) / bytes),
    };
    Row::default()
        .with("Type", kind)
        .with("TotalCount", counts.0.to_string())
        .with("Active", counts.1.to_string())
        .with("Size", units::format_bytes_finely(bytes))
        .with(
            "Reclaimable",
            format!("{}{share}", units::format_bytes_finely(reclaimable)),
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reclaimable_shows_percentage() {
        let row = row("Images", (2, 1), 1_000_000, 250_000);
        let text = Format::Table.render(COLUMNS, &[row]).unwrap();
        assert!(
            text.contains("Images") && text.contains("250kB (25%)"),
            "{text}"
        );
    }
}
