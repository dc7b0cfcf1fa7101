//! Where to ask for an image, in which order.
//!
//! Pure. What a registry has is known by its digest; what was built or loaded on a node of this cluster has
//! none, and no registry is asked for it: it would know nothing of it, or something else.

use orc_base::{Error, Result};
use orc_host::image::Image;
use orc_host::project_files::is_cluster_image;
use orc_spec::reference::normalize;

/// Somebody who may have an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Source {
    /// This machine has it.
    Here,
    /// Another node has it.
    Node(String),
    /// Its registry.
    Registry,
}

/// What another node says of its images: its name, and the names of each image.
pub(crate) type Others = Vec<(String, Vec<Vec<String>>)>;

/// Whom to ask for `wanted` under a pull policy, the best first. `NotFound` when nobody may be asked.
pub(crate) fn sources(
    wanted: &str,
    policy: &str,
    here: Option<&Image>,
    others: &Others,
) -> Result<Vec<Source>> {
    let name = normalize(wanted);
    let theirs = others.iter().filter_map(|(node, images)| {
        let mut images = images.iter();
        let found = images.find(|names| names.iter().any(|one| normalize(one) == name))?;
        Some((node, found.iter().any(|one| one.contains('@'))))
    });
    let theirs: Vec<(&String, bool)> = theirs.collect();
    let of_registry = match here {
        Some(image) => !image.digests.is_empty(),
        None => theirs.is_empty() || theirs.iter().any(|(_, of_registry)| *of_registry),
    };
    if policy == "Always" && of_registry && !is_cluster_image(wanted) {
        return Ok(vec![Source::Registry]);
    }
    if here.is_some() {
        return Ok(vec![Source::Here]);
    }
    if policy == "Never" {
        return Err(Error::not_found(format!(
            "Container image {wanted:?} is not present with pull policy of Never"
        )));
    }
    let nodes = theirs
        .into_iter()
        .map(|(node, _)| Source::Node(node.clone()));
    let registry = (!is_cluster_image(wanted)).then_some(Source::Registry);
    let sources: Vec<Source> = nodes.chain(registry).collect();
    match sources.is_empty() {
        true => Err(Error::not_found(format!(
            "image {wanted} not found on any node in the cluster"
        ))),
        false => Ok(sources),
    }
}

/// Whether another node has `wanted` from a registry. An ID names one image, whoever has it.
pub(crate) fn is_pulled(wanted: &str, others: &Others) -> bool {
    let name = normalize(wanted);
    let mut images = others.iter().flat_map(|(_, images)| images);
    wanted.contains('@')
        || !is_cluster_image(wanted)
            && images.any(|names| {
                names.iter().any(|one| normalize(one) == name)
                    && names.iter().any(|one| one.contains('@'))
            })
}

/// The ID of the image that another node pulled by the digest in `wanted`.
pub(crate) fn id_of_digest<'a>(wanted: &str, others: &'a Others) -> Option<&'a String> {
    let digest = &wanted[wanted.find('@')?..];
    let mut images = others.iter().flat_map(|(_, images)| images);
    let names = images.find(|names| names.iter().any(|name| name.ends_with(digest)))?;
    names.iter().find(|name| name.starts_with("sha256:"))
}

/// The ID of the image that another node built or loaded with the tag `wanted`.
pub(crate) fn id_of_build<'a>(wanted: &str, others: &'a Others) -> Option<&'a String> {
    let tag = Some(normalize(wanted)).filter(|_| !is_cluster_image(wanted))?;
    let mut images = others.iter().flat_map(|(_, images)| images);
    let names = images.find(|names| {
        names.iter().any(|name| normalize(name) == tag)
            && !names.iter().any(|name| name.contains('@'))
    })?;
    names.iter().find(|name| name.starts_with("sha256:"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn others(names: &[&str]) -> Others {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        vec![("n2".to_owned(), vec![names])]
    }

    fn ask(wanted: &str, policy: &str, others: &Others) -> String {
        match sources(wanted, policy, None, others) {
            Ok(sources) => format!("{sources:?}"),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn what_no_registry_made_is_not_asked_of_one() {
        let built = others(&["web:latest", "sha256:12"]);
        let pulled = others(&["web:latest", "web@sha256:34"]);
        let nobody = Others::new();
        for (policy, others, expected) in [
            ("Always", &built, "[Node(\"n2\"), Registry]"),
            ("Always", &pulled, "[Registry]"),
            ("Always", &nobody, "[Registry]"),
            ("IfNotPresent", &pulled, "[Node(\"n2\"), Registry]"),
            ("IfNotPresent", &nobody, "[Registry]"),
            (
                "Never",
                &pulled,
                "Container image \"web\" is not present with pull policy of Never",
            ),
        ] {
            assert_eq!(ask("web", policy, others), expected, "{policy}");
        }
        assert_eq!(ask("sha256:12", "IfNotPresent", &built), "[Node(\"n2\")]");
        assert!(ask("sha256:99", "IfNotPresent", &built).contains("not found on any node"));
    }
}
