//! Determines which namespace an image belongs to.
//!
//! A project owns the images of its files, and those that Compose built for it. An image that is in a registry, or
//! was built outside a project, has no owner. The decision uses only an image's [`names`], which nodes report.

use orc_base::name::rfc1035_label;

use crate::container::origin::COMPOSE_PROJECT;
use crate::image::Image;
use crate::volume::project_files::FILES_IMAGE;

/// Starts the comment in the history of a file image.
pub const FILES_COMMENT: &str = "Project files from ";
/// Precedes the owner among the names. No tag can have this form.
const OWNER: &str = "namespace=";

/// The part of the names of a project's file images that precedes the fingerprint.
pub fn files_prefix(project: &str) -> String {
    // A repository name does not allow every sequence of `_` and `-` that a project name does.
    let name = project.replace('_', ".u").replace('-', ".d");
    format!("{FILES_IMAGE}{name}:")
}

/// Every name that the image can be requested by, and then its owner, unless a name tells it.
pub fn names(image: &Image) -> Vec<String> {
    let mut names = [&image.digests[..], &image.tags[..]].concat();
    names.push(image.id.clone());
    if image.digests.is_empty() && !names.iter().any(|name| name.starts_with(FILES_IMAGE)) {
        // Files that have lost their tag are for nobody.
        let has_files = image
            .history
            .iter()
            .any(|step| step.comment.starts_with(FILES_COMMENT));
        let project = image.config.labels.get(COMPOSE_PROJECT).map(String::as_str);
        let project = project.or(has_files.then_some(""));
        names.extend(project.map(|project| format!("{OWNER}{}", rfc1035_label(project))));
    }
    names
}

fn owner(name: &str) -> Option<String> {
    let Some(rest) = name.strip_prefix(FILES_IMAGE) else {
        return name.strip_prefix(OWNER).map(str::to_owned);
    };
    let project = rest.split(':').next()?;
    Some(rfc1035_label(
        &project.replace(".u", "_").replace(".d", "-"),
    ))
}

/// Whether the image with these [`names`], which may come from several nodes, belongs only to other namespaces.
pub fn is_foreign(names: &[impl AsRef<str>], namespace: &str) -> bool {
    let owners = Vec::from_iter(names.iter().filter_map(|name| owner(name.as_ref())));
    let is_digest = |name: &str| name.contains('@') && !name.starts_with(FILES_IMAGE);
    !owners.is_empty()
        && owners.iter().all(|owner| owner != namespace)
        && !names.iter().any(|name| is_digest(name.as_ref()))
}

/// Why a foreign image is refused. It does not name the owner.
pub fn refusal(image: &str) -> String {
    format!("image {image:?} belongs to another project: push it to a registry to share it")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::{History, ImageConfig};

    fn image(tag: &str, project: Option<&str>) -> Image {
        let labels = project.map(|project| (COMPOSE_PROJECT.to_owned(), project.to_owned()));
        Image {
            id: "sha256:72".into(),
            tags: vec![tag.to_owned()],
            digests: Vec::new(),
            created: None,
            pulled: None,
            size_bytes: 0,
            architecture: String::new(),
            variant: String::new(),
            os: String::new(),
            config: ImageConfig {
                labels: labels.into_iter().collect(),
                ..ImageConfig::default()
            },
            layers: Vec::new(),
            layer_sizes: Vec::new(),
            author: String::new(),
            history: Vec::new(),
        }
    }

    #[test]
    fn files_and_builds_belong_to_their_project() {
        for (project, namespace) in [("bank", "bank"), ("shop_u-d", "shop-u-d"), ("1", "n1")] {
            for owned in [
                image(&(files_prefix(project) + "1f"), None),
                image("web:1", Some(project)),
            ] {
                assert!(!is_foreign(&names(&owned), namespace), "{owned:?}");
                assert!(is_foreign(&names(&owned), "shop"), "{owned:?}");
            }
        }
        let mut copy = image("orc.local/copy:72", None);
        copy.history.push(History {
            created: None,
            created_by: String::new(),
            author: String::new(),
            comment: "Project files from /srv/bank/conf".into(),
            empty_layer: false,
        });
        assert!(is_foreign(&names(&copy), "shop"));
    }

    #[test]
    fn other_images_have_no_owner() {
        assert!(!is_foreign(&names(&image("busybox:1", None)), "shop"));
        let copy = image("web:1", Some("bank"));
        let pulled = Image {
            digests: vec!["web@sha256:34".into()],
            ..copy.clone()
        };
        assert!(!is_foreign(&names(&pulled), "shop"));
        assert!(!is_foreign(
            &[names(&copy), names(&pulled)].concat(),
            "shop"
        ));
    }

    #[test]
    fn reported_names_are_stable() {
        let stored = include_str!("../../../tests/fixtures/optional-members/image-names.json");
        let stored: Vec<String> = serde_json::from_str(stored).unwrap();
        assert_eq!(names(&image("web:1", Some("my_app"))), stored);
    }
}
