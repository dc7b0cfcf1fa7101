//! Fetches and pushes manifests and indexes. A fetched document is verified against both the requested digest
//! and the one that the registry reports.

use bytes::Bytes;
use reqwest::Method;
use reqwest::header::{ACCEPT, CONTENT_TYPE, HeaderMap, HeaderValue};

use orc_base::{Context, Error, Result};
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::client::errors::Operation;
use crate::client::http::{Payload, RequestSpec};
use crate::client::session::{Endpoint, Session};
use crate::oci::manifest::{self, Descriptor, Document, MAX_DOCUMENT_BYTES};

const DIGEST_HEADER: &str = "docker-content-digest";

/// A manifest or index with its exact bytes.
#[derive(Debug, Clone)]
pub struct FetchedManifest {
    /// The digest of `bytes`.
    pub digest: Digest,
    /// The body as the registry sent it.
    pub bytes: Bytes,
    pub document: Document,
}

impl Session {
    /// Fetches the manifest or index for `reference`. Its digest takes precedence over its tag.
    pub async fn manifest(&self, reference: &Reference) -> Result<FetchedManifest> {
        match (reference.digest(), reference.tag()) {
            (Some(digest), _) => {
                self.fetch_document(digest.as_str(), Some(digest), &[])
                    .await
            }
            (None, Some(tag)) => self.fetch_document(tag, None, &[]).await,
            (None, None) => Err(Error::invalid("the reference has no tag or digest")),
        }
    }

    /// Resolves a tag with HEAD, which Docker Hub does not count against its pull limit. Returns `None` on
    /// any failure; the GET that follows retries and reports it.
    pub async fn resolve_tag(&self, tag: &str) -> Option<Digest> {
        let build = |endpoint: &Endpoint| manifest_request(endpoint, Method::HEAD, tag);
        let response = self
            .request_once(&build, Operation::Manifest, &[])
            .await
            .ok()?;
        Digest::parse(response.header(DIGEST_HEADER)?).ok()
    }

    /// Tests access to a manifest with HEAD, which Docker Hub does not count against its pull limit.
    pub async fn check_manifest(&self, reference: &Reference) -> Result<()> {
        let name = reference.digest().map(Digest::as_str).or(reference.tag());
        let name = name.ok_or_else(|| Error::invalid("the reference has no tag or digest"))?;
        let build = |endpoint: &Endpoint| manifest_request(endpoint, Method::HEAD, name);
        self.request(&build, Operation::Manifest, &[])
            .await
            .map(drop)
    }

    /// Fetches the manifest that an index entry refers to, and verifies its size and digest.
    pub async fn manifest_by_descriptor(&self, descriptor: &Descriptor) -> Result<FetchedManifest> {
        if descriptor.size > MAX_DOCUMENT_BYTES {
            return Err(Error::exhausted(format!(
                "manifest {} is too large: declared size is {} bytes (limit {MAX_DOCUMENT_BYTES})",
                descriptor.digest, descriptor.size
            )));
        }
        let media_types = [descriptor.media_type.as_str()];
        let digest = &descriptor.digest;
        let fetched = self
            .fetch_document(digest.as_str(), Some(digest), &media_types)
            .await?;
        if fetched.bytes.len() as u64 != descriptor.size {
            return Err(Error::invalid(format!(
                "size mismatch for manifest {digest}: got {} bytes, expected {}",
                fetched.bytes.len(),
                descriptor.size
            )));
        }
        Ok(fetched)
    }

    async fn fetch_document(
        &self,
        tag_or_digest: &str,
        digest: Option<&Digest>,
        media_types: &[&str],
    ) -> Result<FetchedManifest> {
        let build = |endpoint: &Endpoint| manifest_request(endpoint, Method::GET, tag_or_digest);
        let parse = |headers: &HeaderMap, bytes: Bytes| {
            let digest = verify(headers, &bytes, digest)?;
            let content_type = headers
                .get(CONTENT_TYPE)
                .and_then(|value| value.to_str().ok());
            let media_types: Vec<&str> = media_types.iter().copied().chain(content_type).collect();
            let document = Document::parse(&bytes, &media_types)
                .context(|| format!("manifest {tag_or_digest} from {}", self.display_name()))?;
            Ok(FetchedManifest {
                digest,
                bytes,
                document,
            })
        };
        self.request_body(&build, Operation::Manifest, MAX_DOCUMENT_BYTES, parse)
            .await
    }

    /// Pushes a manifest under a tag or its digest.
    pub async fn put_manifest(
        &self,
        tag_or_digest: &str,
        media_type: &str,
        bytes: Bytes,
    ) -> Result<()> {
        let digest = Digest::of(&bytes);
        let content_type = HeaderValue::from_str(media_type)
            .map_err(|_| Error::invalid("the manifest media type is not a valid header value"))?;
        let build = |endpoint: &Endpoint| {
            let mut request = RequestSpec::new(
                Method::PUT,
                endpoint.url(&format!("manifests/{tag_or_digest}"))?,
            );
            request.headers.insert(CONTENT_TYPE, content_type.clone());
            request.payload = Payload::Bytes(bytes.clone());
            Ok(request)
        };
        let response = self.request(&build, Operation::Upload, &[]).await?;
        // The digest header is optional, but must match if present.
        match response.header(DIGEST_HEADER) {
            Some(stored) if stored != digest.as_str() => Err(Error::invalid(format!(
                "{} reported a different digest for the pushed manifest",
                self.display_name()
            ))),
            _ => Ok(()),
        }
    }
}

fn manifest_request(
    endpoint: &Endpoint,
    method: Method,
    tag_or_digest: &str,
) -> Result<RequestSpec> {
    let accept = HeaderValue::from_str(&manifest::accepted())
        .map_err(|_| Error::internal("invalid Accept header value"))?;
    let mut request =
        RequestSpec::new(method, endpoint.url(&format!("manifests/{tag_or_digest}"))?);
    request.headers.insert(ACCEPT, accept);
    Ok(request)
}

/// Verifies `bytes` against the expected digest and the `Docker-Content-Digest` header, and returns the
/// digest.
fn verify(headers: &HeaderMap, bytes: &[u8], expected: Option<&Digest>) -> Result<Digest> {
    let claimed = headers
        .get(DIGEST_HEADER)
        .map(|value| Digest::parse(&String::from_utf8_lossy(value.as_bytes())))
        .transpose()
        .context(|| "parse the Docker-Content-Digest header")?;
    for digest in expected.into_iter().chain(&claimed) {
        if !digest.matches(bytes) {
            return Err(Error::invalid(format!(
                "manifest digest mismatch: got {} from the registry, expected {digest}",
                Digest::of(bytes)
            )));
        }
    }
    Ok(expected.cloned().unwrap_or_else(|| Digest::of(bytes)))
}
