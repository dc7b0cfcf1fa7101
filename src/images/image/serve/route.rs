//! Parses and strictly validates request paths. Performs no I/O.
//!
//! Names, digests and upload IDs are validated here, so that no part of a URL is ever used as a filesystem
//! path (CVE-2017-11468, CVE-2024-3727).

use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::serve::error::RegistryError;
use crate::serve::names::LOCAL_DOMAIN;

/// An endpoint of the distribution API. The first field is the repository name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Route {
    /// `/v2/`, which clients use to detect a registry.
    VersionCheck,
    Catalog,
    Tags(String),
    Manifest(String, TagOrDigest),
    Blob(String, Digest),
    /// Starts a new upload.
    Uploads(String),
    /// An upload in progress, with its ID.
    Upload(String, String),
    /// The referrers of a manifest.
    Referrers(String, Digest),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum TagOrDigest {
    Tag(String),
    Digest(Digest),
}

pub(super) fn parse(path: &str) -> Result<Route, RegistryError> {
    let path = path.replace("%3A", ":").replace("%3a", ":");
    let Some(rest) = path.strip_prefix("/v2") else {
        return Err(RegistryError::name_unknown(
            "not found: only /v2/ is served",
        ));
    };
    let rest = rest.strip_prefix('/').unwrap_or(rest);
    match rest {
        "" => return Ok(Route::VersionCheck),
        "_catalog" => return Ok(Route::Catalog),
        _ => {}
    }
    if let Some(name) = rest.strip_suffix("/tags/list") {
        return Ok(Route::Tags(repository(name)?));
    }
    if let Some(name) = rest
        .strip_suffix("/blobs/uploads/")
        .or_else(|| rest.strip_suffix("/blobs/uploads"))
    {
        return Ok(Route::Uploads(repository(name)?));
    }
    let Some((before, last)) = rest.rsplit_once('/') else {
        return Err(RegistryError::name_unknown("unknown API path"));
    };
    if let Some(name) = before.strip_suffix("/blobs/uploads") {
        return Ok(Route::Upload(repository(name)?, upload_id(last)?));
    }
    if let Some(name) = before.strip_suffix("/blobs") {
        return Ok(Route::Blob(repository(name)?, digest(last)?));
    }
    if let Some(name) = before.strip_suffix("/manifests") {
        let name = repository(name)?;
        return Ok(Route::Manifest(name.clone(), tag_or_digest(&name, last)?));
    }
    if let Some(name) = before.strip_suffix("/referrers") {
        return Ok(Route::Referrers(repository(name)?, digest(last)?));
    }
    Err(RegistryError::name_unknown("unknown API path"))
}

fn repository(text: &str) -> Result<String, RegistryError> {
    let plain = !text.contains([':', '@']);
    match Reference::parse(&format!("{LOCAL_DOMAIN}/{text}")) {
        Ok(_) if plain => Ok(text.to_owned()),
        _ => Err(RegistryError::name_invalid("invalid repository name")),
    }
}

fn digest(text: &str) -> Result<Digest, RegistryError> {
    Digest::parse(text).map_err(|error| RegistryError::digest_invalid(error.to_string()))
}

fn tag_or_digest(name: &str, text: &str) -> Result<TagOrDigest, RegistryError> {
    if text.contains(':') {
        return digest(text).map(TagOrDigest::Digest);
    }
    let reference = Reference::parse(&format!("{LOCAL_DOMAIN}/{name}"))?;
    match reference.with_tag(text) {
        Ok(_) => Ok(TagOrDigest::Tag(text.to_owned())),
        Err(error) => Err(RegistryError::manifest_invalid(error.to_string())),
    }
}

/// Accepts only IDs in the format that `uploads` generates.
fn upload_id(text: &str) -> Result<String, RegistryError> {
    let is_id = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    match is_id {
        true => Ok(text.to_owned()),
        false => Err(RegistryError::upload_unknown()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route_or_error_code(path: &str) -> String {
        match parse(path) {
            Ok(route) => format!("{route:?}"),
            Err(error) => error.code.to_owned(),
        }
    }

    #[test]
    fn parses_valid_paths() {
        let digest = Digest::of(b"x");
        let id = "0123456789abcdef0123456789abcdef";
        for (path, expected) in [
            ("/v2/".to_owned(), Route::VersionCheck),
            ("/v2".into(), Route::VersionCheck),
            ("/v2/_catalog".into(), Route::Catalog),
            ("/v2/a/b/tags/list".into(), Route::Tags("a/b".into())),
            (
                "/v2/tags/list/manifests/1".into(),
                Route::Manifest("tags/list".into(), TagOrDigest::Tag("1".into())),
            ),
            (
                format!("/v2/manifests/manifests/{digest}"),
                Route::Manifest("manifests".into(), TagOrDigest::Digest(digest.clone())),
            ),
            (
                format!("/v2/a/blobs/sha256%3A{}", digest.hex()),
                Route::Blob("a".into(), digest.clone()),
            ),
            ("/v2/a/blobs/uploads/".into(), Route::Uploads("a".into())),
            ("/v2/a/blobs/uploads".into(), Route::Uploads("a".into())),
            (
                format!("/v2/a/blobs/uploads/{id}"),
                Route::Upload("a".into(), id.into()),
            ),
            (
                format!("/v2/a/referrers/{digest}"),
                Route::Referrers("a".into(), digest.clone()),
            ),
        ] {
            assert_eq!(parse(&path), Ok(expected), "{path}");
        }
    }

    #[test]
    fn rejects_invalid_paths() {
        let long = format!("/v2/{}/tags/list", "a".repeat(5_000));
        for (path, code) in [
            ("/", "NAME_UNKNOWN"),
            ("/v1/", "NAME_UNKNOWN"),
            ("/v2/a", "NAME_UNKNOWN"),
            ("/v2/a/b", "NAME_UNKNOWN"),
            ("/v2/../etc/tags/list", "NAME_INVALID"),
            ("/v2/a/../b/manifests/1", "NAME_INVALID"),
            ("/v2//tags/list", "NAME_INVALID"),
            ("/v2/A/tags/list", "NAME_INVALID"),
            ("/v2/a:1/manifests/1", "NAME_INVALID"),
            ("/v2/a%2f..%2fb/tags/list", "NAME_INVALID"),
            ("/v2/a/manifests/..", "MANIFEST_INVALID"),
            ("/v2/a/manifests/", "MANIFEST_INVALID"),
            ("/v2/a/manifests/sha256:12", "DIGEST_INVALID"),
            ("/v2/a/blobs/sha256:../../x", "NAME_UNKNOWN"),
            ("/v2/a/blobs/x", "DIGEST_INVALID"),
            ("/v2/a/blobs/uploads/..", "BLOB_UPLOAD_UNKNOWN"),
            (&long, "NAME_INVALID"),
        ] {
            assert_eq!(route_or_error_code(path), code, "{path}");
        }
    }
}
