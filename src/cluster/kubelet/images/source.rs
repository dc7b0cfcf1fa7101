//! Decides where to pull an image from, and in which order. No I/O.
//!
//! A registry image is recognised by its digest. An image that was built or loaded on a node has none, and
//! comes from that node: a registry would not have it, or would have a different image under that name.

use orc_base::{Error, Result};
use orc_host::image::Image;
use orc_host::volume::project_files::is_cluster_image;
use orc_notation::reference::normalize;

/// Where an image may come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Source {
    /// The local engine.
    Local,
    /// Another node, by name.
    Node(String),
    Registry,
}

/// For each other node: its name, and the names of each of its images.
pub(crate) type PeerImages = Vec<(String, Vec<Vec<String>>)>;

/// The sources to try for `reference` under a pull policy, best first. `NotFound` if there are none.
pub(crate) fn sources(
    reference: &str,
    policy: &str,
    local: Option<&Image>,
    peers: &PeerImages,
) -> Result<Vec<Source>> {
    let name = normalize(reference);
    let holders = peers.iter().filter_map(|(node, images)| {
        let mut images = images.iter();
        let found =
            images.find(|names| names.iter().any(|candidate| normalize(candidate) == name))?;
        Some((node, found.iter().any(|candidate| candidate.contains('@'))))
    });
    let holders: Vec<(&String, bool)> = holders.collect();
    let is_from_registry = match local {
        Some(image) => !image.digests.is_empty(),
        None => {
            holders.is_empty()
                || holders
                    .iter()
                    .any(|(_, is_from_registry)| *is_from_registry)
        }
    };
    if policy == "Always" && is_from_registry && !is_cluster_image(reference) {
        return Ok(vec![Source::Registry]);
    }
    if local.is_some() {
        return Ok(vec![Source::Local]);
    }
    if policy == "Never" {
        return Err(Error::not_found(format!(
            "Container image {reference:?} is not present with pull policy of Never"
        )));
    }
    let nodes = holders
        .into_iter()
        .map(|(node, _)| Source::Node(node.clone()));
    let registry = (!is_cluster_image(reference)).then_some(Source::Registry);
    let sources: Vec<Source> = nodes.chain(registry).collect();
    match sources.is_empty() {
        true => Err(Error::not_found(format!(
            "image {reference} not found on any node in the cluster"
        ))),
        false => Ok(sources),
    }
}

/// Whether another node pulled `reference` from a registry. An ID identifies the same image on every node.
pub(crate) fn is_pulled(reference: &str, peers: &PeerImages) -> bool {
    let name = normalize(reference);
    let mut images = peers.iter().flat_map(|(_, images)| images);
    reference.contains('@')
        || !is_cluster_image(reference)
            && images.any(|names| {
                names.iter().any(|candidate| normalize(candidate) == name)
                    && names.iter().any(|candidate| candidate.contains('@'))
            })
}

/// The ID of the image that another node pulled by the digest in `reference`.
pub(crate) fn id_by_digest<'a>(reference: &str, peers: &'a PeerImages) -> Option<&'a String> {
    let digest = &reference[reference.find('@')?..];
    let mut images = peers.iter().flat_map(|(_, images)| images);
    let names = images.find(|names| names.iter().any(|name| name.ends_with(digest)))?;
    names.iter().find(|name| name.starts_with("sha256:"))
}

/// The ID of the image that another node built or loaded with the tag `reference`.
pub(crate) fn built_image_id<'a>(reference: &str, peers: &'a PeerImages) -> Option<&'a String> {
    let tag = (!is_cluster_image(reference)).then_some(normalize(reference))?;
    let mut images = peers.iter().flat_map(|(_, images)| images);
    let names = images.find(|names| {
        names.iter().any(|name| normalize(name) == tag)
            && !names.iter().any(|name| name.contains('@'))
    })?;
    names.iter().find(|name| name.starts_with("sha256:"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer_with(names: &[&str]) -> PeerImages {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        vec![("n2".to_owned(), vec![names])]
    }

    fn describe_sources(reference: &str, policy: &str, peers: &PeerImages) -> String {
        match sources(reference, policy, None, peers) {
            Ok(sources) => format!("{sources:?}"),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn locally_built_images_come_from_peers() {
        let built = peer_with(&["web:latest", "sha256:12"]);
        let pulled = peer_with(&["web:latest", "web@sha256:34"]);
        let no_peers = PeerImages::new();
        for (policy, peers, expected) in [
            ("Always", &built, "[Node(\"n2\"), Registry]"),
            ("Always", &pulled, "[Registry]"),
            ("Always", &no_peers, "[Registry]"),
            ("IfNotPresent", &pulled, "[Node(\"n2\"), Registry]"),
            ("IfNotPresent", &no_peers, "[Registry]"),
            (
                "Never",
                &pulled,
                "Container image \"web\" is not present with pull policy of Never",
            ),
        ] {
            assert_eq!(describe_sources("web", policy, peers), expected, "{policy}");
        }
        assert_eq!(
            describe_sources("sha256:12", "IfNotPresent", &built),
            "[Node(\"n2\")]"
        );
        assert!(
            describe_sources("sha256:99", "IfNotPresent", &built).contains("not found on any node")
        );
    }
}
