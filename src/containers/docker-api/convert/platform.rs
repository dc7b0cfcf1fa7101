//! The `platform` parameter of image requests: an OCI platform as JSON.

use orc_base::{Error, Result};
use orc_host::image::Image;

use crate::convert::unsupported::printable;
use crate::wire::registry::Platform;

pub(crate) fn parse(json: &str) -> Result<Platform> {
    serde_json::from_str(json)
        .map_err(|error| Error::invalid(format!("invalid `platform` parameter: {error}")))
}

/// Fails as Docker does if the image `name` is for another platform. A missing variant matches any.
pub(crate) fn check(wanted: &Platform, name: &str, image: &Image) -> Result<()> {
    let any_variant = wanted.variant.is_empty() || image.variant.is_empty();
    if wanted.os == image.os
        && wanted.architecture == image.architecture
        && (any_variant || wanted.variant == image.variant)
    {
        return Ok(());
    }
    Err(Error::not_found(format!(
        "image with reference {name} was found but its platform ({}) does not match the specified platform ({})",
        display(&image.os, &image.architecture, &image.variant),
        display(&wanted.os, &wanted.architecture, &wanted.variant),
    )))
}

fn display(os: &str, architecture: &str, variant: &str) -> String {
    printable(format!("{os}/{architecture}/{variant}").trim_end_matches('/'))
}
