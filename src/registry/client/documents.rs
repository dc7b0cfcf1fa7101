//! Manifests and indexes: fetched, compared with every digest that was announced, and pushed.

use bytes::Bytes;
use reqwest::Method;
use reqwest::header::{ACCEPT, CONTENT_TYPE, HeaderMap, HeaderValue};

use orc_base::{Context, Error, Result};
use orc_spec::digest::Digest;
use orc_spec::reference::Reference;

use crate::client::http::{Ask, Payload};
use crate::client::refusal::Asked;
use crate::client::session::{Endpoint, Session};
use crate::oci::manifest::{self, Descriptor, Document, MAX_DOCUMENT_BYTES};

const DIGEST_HEADER: &str = "docker-content-digest";

/// A document and its exact bytes.
#[derive(Debug, Clone)]
pub struct Fetched {
    /// Of `bytes`.
    pub digest: Digest,
    /// As the registry sent them.
    pub bytes: Bytes,
    /// The parsed form.
    pub document: Document,
}

impl Session {
    /// The manifest or index that `reference` names. Its digest takes precedence over its tag.
    pub async fn manifest(&self, reference: &Reference) -> Result<Fetched> {
        match (reference.digest(), reference.tag()) {
            (Some(digest), _) => self.document(digest.as_str(), Some(digest), &[]).await,
            (None, Some(tag)) => self.document(tag, None, &[]).await,
            (None, None) => Err(Error::invalid("the reference has no tag or digest")),
        }
    }

    /// The digest behind a tag, by HEAD, which Docker Hub does not count against its pull limit.
    /// `None` on any failure: the GET that follows retries and reports it.
    pub async fn digest_of(&self, tag: &str) -> Option<Digest> {
        let make = |at: &Endpoint| request(at, Method::HEAD, tag);
        let answer = self.once(&make, Asked::Manifest, &[]).await.ok()?;
        Digest::parse(answer.header(DIGEST_HEADER)?).ok()
    }

    /// What an entry of an index names.
    pub async fn described(&self, descriptor: &Descriptor) -> Result<Fetched> {
        if descriptor.size > MAX_DOCUMENT_BYTES {
            return Err(Error::exhausted(format!(
                "manifest {} is too large: declared size is {} bytes (limit {MAX_DOCUMENT_BYTES})",
                descriptor.digest, descriptor.size
            )));
        }
        let announced = [descriptor.media_type.as_str()];
        let digest = &descriptor.digest;
        let fetched = self
            .document(digest.as_str(), Some(digest), &announced)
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

    async fn document(
        &self,
        version: &str,
        digest: Option<&Digest>,
        announced: &[&str],
    ) -> Result<Fetched> {
        let make = |at: &Endpoint| request(at, Method::GET, version);
        let read = |headers: &HeaderMap, bytes: Bytes| {
            let digest = verify(headers, &bytes, digest)?;
            let content_type = headers
                .get(CONTENT_TYPE)
                .and_then(|value| value.to_str().ok());
            let announced: Vec<&str> = announced.iter().copied().chain(content_type).collect();
            let document = Document::parse(&bytes, &announced)
                .context(|| format!("manifest {version} from {}", self.who()))?;
            Ok(Fetched {
                digest,
                bytes,
                document,
            })
        };
        self.ask_whole(&make, Asked::Manifest, MAX_DOCUMENT_BYTES, read)
            .await
    }

    /// Puts a manifest under a tag or its digest.
    pub async fn put_manifest(&self, version: &str, media_type: &str, bytes: Bytes) -> Result<()> {
        let digest = Digest::of(&bytes);
        let content_type = HeaderValue::from_str(media_type)
            .map_err(|_| Error::invalid("the manifest media type is not a valid header value"))?;
        let make = |at: &Endpoint| {
            let mut ask = Ask::new(Method::PUT, at.url(&format!("manifests/{version}"))?);
            ask.headers.insert(CONTENT_TYPE, content_type.clone());
            ask.payload = Payload::Bytes(bytes.clone());
            Ok(ask)
        };
        let answer = self.ask(&make, Asked::Upload, &[]).await?;
        // Not every registry says what it stored; one that says it must have stored our bytes.
        match answer.header(DIGEST_HEADER) {
            Some(stored) if stored != digest.as_str() => Err(Error::invalid(format!(
                "{} reported a different digest for the pushed manifest",
                self.who()
            ))),
            _ => Ok(()),
        }
    }
}

fn request(at: &Endpoint, method: Method, version: &str) -> Result<Ask> {
    let accept = HeaderValue::from_str(&manifest::accepted())
        .map_err(|_| Error::internal("invalid Accept header value"))?;
    let mut ask = Ask::new(method, at.url(&format!("manifests/{version}"))?);
    ask.headers.insert(ACCEPT, accept);
    Ok(ask)
}

/// The digest of a document, when it is the one that was asked for and the one the registry claims.
fn verify(headers: &HeaderMap, bytes: &[u8], wanted: Option<&Digest>) -> Result<Digest> {
    let claimed = headers
        .get(DIGEST_HEADER)
        .map(|value| Digest::parse(&String::from_utf8_lossy(value.as_bytes())))
        .transpose()
        .context(|| "parse the Docker-Content-Digest header")?;
    for digest in wanted.into_iter().chain(&claimed) {
        if !digest.matches(bytes) {
            return Err(Error::invalid(format!(
                "manifest digest mismatch: got {} from the registry, expected {digest}",
                Digest::of(bytes)
            )));
        }
    }
    Ok(wanted.cloned().unwrap_or_else(|| Digest::of(bytes)))
}
