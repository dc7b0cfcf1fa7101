//! Handles requests to the built-in registry.
//!
//! It serves only blobs that an image or artifact references, or that a client has pushed. Each request runs
//! in its own task, so that a write completes even if the client disconnects.

use std::collections::BTreeSet;
use std::io::SeekFrom;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming as Received;
use hyper::header::{ACCEPT, CONTENT_RANGE, CONTENT_TYPE, HOST, HeaderMap, LINK, LOCATION, RANGE};
use hyper::{Method, Request, StatusCode};
use reqwest::Url;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncSeekExt};
use tokio::time::{Instant, timeout};

use orc_base::{Error, Kind, url};
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::serve::error::RegistryError;
use crate::serve::lease::Lease;
use crate::serve::options::InUse;
use crate::serve::page;
use crate::serve::range::{self, ByteRange};
use crate::serve::reply::{self, Reply};
use crate::serve::route::{self, Route, TagOrDigest};
use crate::serve::uploads::{Uploads, range_header};
use crate::serve::{artifacts, names, push};
use crate::store::Store;
use orc_archive::pipe::blocking;
use orc_registry::oci::manifest::{Document, MAX_DOCUMENT_BYTES, OCI_INDEX, require_image};

const DIGEST_HEADER: &str = "docker-content-digest";
/// Maximum time to receive a manifest.
const MANIFEST_TIMEOUT: Duration = Duration::from_secs(30);

/// State shared by all requests.
pub(super) struct Handler {
    store: Store,
    writable: bool,
    /// Accept only requests whose `Host` header is a loopback name.
    local_only: bool,
    in_use: InUse,
    pub(super) lease: Arc<Lease>,
    pub(super) uploads: Uploads,
}

/// A request with its query string parsed.
struct ParsedRequest {
    method: Method,
    path: String,
    query: Vec<(String, String)>,
    headers: HeaderMap,
    body: Received,
}

impl ParsedRequest {
    fn parameter(&self, name: &str) -> Option<&str> {
        let mut query = self.query.iter();
        query
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.as_str())
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Parses the `digest` query parameter.
    fn digest(&self) -> Result<Digest, RegistryError> {
        let text = self
            .parameter("digest")
            .ok_or_else(|| RegistryError::digest_invalid("missing `digest` parameter"))?;
        let digest = Digest::parse(text)
            .map_err(|error| RegistryError::digest_invalid(error.to_string()))?;
        match text.starts_with("sha256:") {
            true => Ok(digest),
            false => Err(RegistryError::digest_invalid(
                "only sha256 is supported for pushes",
            )),
        }
    }
}

impl Handler {
    pub(super) fn new(store: Store, writable: bool, local_only: bool, in_use: InUse) -> Self {
        Self {
            writable,
            local_only,
            in_use,
            lease: Arc::new(Lease::new(store.clone())),
            uploads: Uploads::new(store.content().clone()),
            store,
        }
    }

    pub(super) async fn handle(self: &Arc<Self>, request: Request<Received>) -> Reply {
        let handler = Arc::clone(self);
        let work = tokio::spawn(async move { handler.route(request).await });
        let reply = match work.await {
            Ok(Ok(reply)) => reply,
            Ok(Err(error)) => reply::error(&error),
            Err(_) => reply::error(&RegistryError::from(Error::internal(
                "internal registry error: this is a bug in orc",
            ))),
        };
        reply::with_header(reply, "docker-distribution-api-version", "registry/2.0")
    }

    async fn route(&self, http_request: Request<Received>) -> Result<Reply, RegistryError> {
        self.check_client(http_request.headers())?;
        let route = route::parse(http_request.uri().path())?;
        let (parts, body) = http_request.into_parts();
        // Like the Distribution registry, ignore malformed parameters.
        let query = url::parameters(parts.uri.query().unwrap_or_default()).flatten();
        let request = ParsedRequest {
            path: parts.uri.path().to_owned(),
            query: query.collect(),
            method: parts.method,
            headers: parts.headers,
            body,
        };
        match request.method {
            Method::GET | Method::HEAD => self.read(route, &request).await,
            Method::POST | Method::PUT | Method::PATCH | Method::DELETE if !self.writable => {
                Err(RegistryError::unsupported(
                    "this registry is read-only: start it with `--writable` to push to it",
                ))
            }
            _ => self.write(route, request).await,
        }
    }

    /// Rejects browsers, because a web page on this host can also reach loopback. A browser sends an `Origin`
    /// header or, after DNS rebinding, a `Host` that is not loopback.
    fn check_client(&self, headers: &HeaderMap) -> Result<(), RegistryError> {
        let host = headers.get(HOST).and_then(|host| host.to_str().ok());
        let is_local = || {
            let url = Url::parse(&format!("http://{}/", host.unwrap_or_default()));
            url.is_ok_and(|url| orc_registry::client::address::is_loopback(&url))
        };
        match headers.contains_key("origin") || (self.local_only && !is_local()) {
            true => Err(RegistryError::denied(
                "cross-origin and browser requests are not allowed",
            )),
            false => Ok(()),
        }
    }

    async fn read(&self, route: Route, request: &ParsedRequest) -> Result<Reply, RegistryError> {
        match route {
            Route::VersionCheck => Ok(reply::json(StatusCode::OK, "{}")),
            Route::Catalog => Ok(self.catalog(request)),
            Route::Tags(repository) => self.tags(&repository, request),
            Route::Manifest(repository, reference) => {
                self.manifest(&repository, &reference, request).await
            }
            Route::Blob(_, digest) => self.blob(&digest, request).await,
            Route::Upload(repository, id) if self.writable => {
                self.upload_status(&repository, &id).await
            }
            Route::Uploads(_) | Route::Upload(..) => Err(RegistryError::upload_unknown()),
            Route::Referrers(repository, digest) => {
                let (store, local_name) = (self.store.clone(), names::pushed_name(&repository)?);
                let index =
                    blocking(move || artifacts::referrers(&store, &local_name, &digest)).await?;
                let reply = reply::with_body(StatusCode::OK, index.to_string());
                Ok(reply::with_header(reply, CONTENT_TYPE.as_str(), OCI_INDEX))
            }
        }
    }

    fn catalog(&self, request: &ParsedRequest) -> Reply {
        let tags = self.store.tags();
        let all: BTreeSet<String> = tags.iter().filter_map(names::repository_name).collect();
        let page = page::page(
            &request.path,
            all,
            request.parameter("n"),
            request.parameter("last"),
        );
        let body = json!({"repositories": page.names});
        paginated_reply(body.to_string(), page.link)
    }

    fn tags(&self, repository: &str, request: &ParsedRequest) -> Result<Reply, RegistryError> {
        let candidates = names::candidates(repository, request.parameter("ns"))?;
        let in_repository = |tag: &&Reference| {
            let same = |candidate: &Reference| candidate.name() == tag.name();
            candidates.iter().any(same)
        };
        let tags = self.store.tags();
        let all: BTreeSet<String> = tags
            .iter()
            .filter(in_repository)
            .filter_map(|tag| tag.tag().map(str::to_owned))
            .collect();
        if all.is_empty() {
            return Err(unknown_repository(repository));
        }
        let page = page::page(
            &request.path,
            all,
            request.parameter("n"),
            request.parameter("last"),
        );
        let body = json!({"name": repository, "tags": page.names});
        Ok(paginated_reply(body.to_string(), page.link))
    }

    async fn manifest(
        &self,
        repository: &str,
        reference: &TagOrDigest,
        request: &ParsedRequest,
    ) -> Result<Reply, RegistryError> {
        let digest = match reference {
            TagOrDigest::Digest(digest)
                if self.store.has_manifest(digest)
                    || artifacts::has_manifest(&self.store, digest) =>
            {
                digest.clone()
            }
            TagOrDigest::Digest(digest) => {
                return Err(RegistryError::manifest_unknown(format!(
                    "manifest {repository}@{digest} not found"
                )));
            }
            TagOrDigest::Tag(tag) => self.resolve_tag(repository, tag, request.parameter("ns"))?,
        };
        let content = self.store.content().clone();
        let read = {
            let digest = digest.clone();
            move || content.read(&digest, MAX_DOCUMENT_BYTES)
        };
        let bytes = blocking(read).await?;
        let document = Document::parse(&bytes, &[])?;
        let media_type = document.media_type();
        if !accepts(request.headers.get_all(ACCEPT).iter(), media_type) {
            return Err(RegistryError::manifest_unknown(format!(
                "the manifest of {repository} has media type {media_type}, which is not in the Accept header"
            )));
        }
        let reply = reply::with_body(StatusCode::OK, bytes);
        let reply = reply::with_header(reply, CONTENT_TYPE.as_str(), media_type);
        Ok(reply::with_header(reply, DIGEST_HEADER, digest.as_str()))
    }

    fn resolve_tag(
        &self,
        repository: &str,
        tag: &str,
        ns: Option<&str>,
    ) -> Result<Digest, RegistryError> {
        for candidate in names::candidates(repository, ns)? {
            if let Some(digest) = self.store.manifest_for_tag(&candidate.with_tag(tag)?) {
                return Ok(digest);
            }
        }
        Err(RegistryError::manifest_unknown(format!(
            "image {repository}:{tag} not found on this host"
        )))
    }

    async fn blob(&self, digest: &Digest, request: &ParsedRequest) -> Result<Reply, RegistryError> {
        let unknown = || RegistryError::blob_unknown(format!("blob {digest} not found"));
        if !self.lease.is_visible(digest) {
            return Err(unknown());
        }
        // A push checks each blob with HEAD, and does not upload those that exist.
        if self.writable && request.method == Method::HEAD {
            self.lease.add(digest, Instant::now());
        }
        let file = self.store.content().open_blob(digest);
        let file = file.map_err(|error| match error.kind() {
            Kind::NotFound => unknown(),
            _ => error.into(),
        })?;
        let size = file.metadata().map_err(Error::from)?.len();
        let (status, first, length) = match range::parse_range(request.header(RANGE.as_str()), size)
        {
            ByteRange::All => (StatusCode::OK, 0, size),
            ByteRange::Partial(first, last) => {
                (StatusCode::PARTIAL_CONTENT, first, last - first + 1)
            }
            ByteRange::Unsatisfiable => {
                return Err(RegistryError::new(
                    StatusCode::RANGE_NOT_SATISFIABLE,
                    "SIZE_INVALID",
                    format!("range not satisfiable: blob {digest} has {size} bytes"),
                )
                .with_header("content-range", format!("bytes */{size}")));
            }
        };
        let reply = match request.method == Method::HEAD {
            true => reply::stream(status, length, tokio::io::empty()),
            false => {
                let mut file = tokio::fs::File::from_std(file);
                file.seek(SeekFrom::Start(first))
                    .await
                    .map_err(Error::from)?;
                reply::stream(status, length, file.take(length))
            }
        };
        let reply = match status {
            StatusCode::PARTIAL_CONTENT => {
                let range = format!("bytes {first}-{}/{size}", first + length - 1);
                reply::with_header(reply, CONTENT_RANGE.as_str(), &range)
            }
            _ => reply,
        };
        let reply = reply::with_header(reply, CONTENT_TYPE.as_str(), "application/octet-stream");
        let reply = reply::with_header(reply, "accept-ranges", "bytes");
        Ok(reply::with_header(reply, DIGEST_HEADER, digest.as_str()))
    }

    async fn write(&self, route: Route, request: ParsedRequest) -> Result<Reply, RegistryError> {
        match (&request.method, route) {
            (&Method::POST, Route::Uploads(repository)) => {
                self.start_upload(&repository, request).await
            }
            (&Method::PATCH, Route::Upload(repository, id)) => {
                self.append_upload(&repository, &id, request).await
            }
            (&Method::PUT, Route::Upload(repository, id)) => {
                self.finish_upload(&repository, &id, request).await
            }
            (&Method::DELETE, Route::Upload(repository, id)) => {
                self.uploads.find(&repository, &id, Instant::now())?;
                self.uploads.cancel(&id);
                Ok(reply::empty(StatusCode::NO_CONTENT))
            }
            (&Method::PUT, Route::Manifest(repository, reference)) => {
                self.put_manifest(&repository, &reference, request).await
            }
            (&Method::DELETE, Route::Manifest(repository, reference)) => {
                self.delete_manifest(&repository, &reference).await
            }
            (&Method::DELETE, Route::Blob(..)) => Err(RegistryError::unsupported(
                "blobs cannot be deleted directly: they are removed with the last image that references them",
            )),
            _ => Err(RegistryError::unsupported("unsupported operation")),
        }
    }

    async fn start_upload(
        &self,
        repository: &str,
        request: ParsedRequest,
    ) -> Result<Reply, RegistryError> {
        let now = Instant::now();
        let _ingest = self.lease.renew(now);
        if let Some(text) = request.parameter("mount") {
            let digest = Digest::parse(text)
                .map_err(|error| RegistryError::digest_invalid(error.to_string()))?;
            // All repositories share their blobs, so the source repository does not matter.
            if self.lease.is_visible(&digest) && self.store.content().contains(&digest) {
                self.lease.add(&digest, now);
                return Ok(created_blob(repository, &digest));
            }
        }
        let id = self.uploads.begin(repository, now)?;
        if request.parameter("digest").is_some() {
            return self.finish_upload(repository, &id, request).await;
        }
        Ok(upload_reply(StatusCode::ACCEPTED, repository, &id, 0))
    }

    async fn append_upload(
        &self,
        repository: &str,
        id: &str,
        request: ParsedRequest,
    ) -> Result<Reply, RegistryError> {
        let _ingest = self.lease.renew(Instant::now());
        let upload = self.uploads.find(repository, id, Instant::now())?;
        let start = request
            .header(CONTENT_RANGE.as_str())
            .map(|text| {
                range::parse_content_range(text)
                    .ok_or_else(|| RegistryError::upload_invalid("invalid `Content-Range` header"))
            })
            .transpose()?;
        let start = start.map(|(start, _)| start);
        let size = upload.append(request.body, start).await;
        // A large blob can take longer than the lease lasts.
        self.lease.renew(Instant::now());
        Ok(upload_reply(StatusCode::ACCEPTED, repository, id, size?))
    }

    async fn finish_upload(
        &self,
        repository: &str,
        id: &str,
        request: ParsedRequest,
    ) -> Result<Reply, RegistryError> {
        let _ingest = self.lease.renew(Instant::now());
        let digest = request.digest()?;
        let upload = self.uploads.find(repository, id, Instant::now())?;
        upload.append(request.body, None).await?;
        self.uploads.finish(id, &upload, &digest).await?;
        self.lease.add(&digest, Instant::now());
        Ok(created_blob(repository, &digest))
    }

    async fn upload_status(&self, repository: &str, id: &str) -> Result<Reply, RegistryError> {
        let size = self
            .uploads
            .find(repository, id, Instant::now())?
            .size()
            .await?;
        Ok(upload_reply(StatusCode::NO_CONTENT, repository, id, size))
    }

    async fn put_manifest(
        &self,
        repository: &str,
        reference: &TagOrDigest,
        request: ParsedRequest,
    ) -> Result<Reply, RegistryError> {
        let ingest = self.lease.renew(Instant::now());
        let media_type = request.header(CONTENT_TYPE.as_str()).map(str::to_owned);
        let limited = Limited::new(request.body, MAX_DOCUMENT_BYTES as usize).collect();
        let bytes = match timeout(MANIFEST_TIMEOUT, limited).await {
            Ok(Ok(body)) => body.to_bytes().to_vec(),
            Ok(Err(_)) => {
                return Err(RegistryError::new(
                    StatusCode::PAYLOAD_TOO_LARGE,
                    "SIZE_INVALID",
                    format!("the manifest is truncated or exceeds {MAX_DOCUMENT_BYTES} bytes"),
                ));
            }
            Err(_) => {
                return Err(RegistryError::manifest_invalid(
                    "timed out reading the manifest",
                ));
            }
        };
        let local_name = names::pushed_name(repository)?;
        let reference = match reference {
            TagOrDigest::Tag(tag) => local_name.with_tag(tag)?,
            TagOrDigest::Digest(digest) if digest.matches(&bytes) => {
                local_name.with_digest(digest.clone())
            }
            TagOrDigest::Digest(digest) => {
                return Err(RegistryError::digest_invalid(format!(
                    "digest mismatch: got {}, expected {digest}",
                    Digest::of(&bytes)
                )));
            }
        };
        let mut reply = reply::empty(StatusCode::CREATED);
        let lease = Arc::clone(&self.lease);
        let digest = match push::parse_manifest(&bytes, media_type.as_deref())? {
            Document::Manifest(manifest) if require_image(&manifest).is_ok() => {
                push::commit_image(ingest, &lease, reference, bytes, manifest).await?
            }
            document => {
                let json = serde_json::from_slice(&bytes).unwrap_or_default();
                if let Some(subject) = artifacts::subject(&json) {
                    reply = reply::with_header(reply, "oci-subject", subject.as_str());
                }
                blocking(move || {
                    Ok(artifacts::store_artifact(
                        &ingest, &lease, &reference, &bytes, document,
                    ))
                })
                .await??
            }
        };
        let location = format!("/v2/{repository}/manifests/{digest}");
        let reply = reply::with_header(reply, LOCATION.as_str(), &location);
        Ok(reply::with_header(reply, DIGEST_HEADER, digest.as_str()))
    }

    /// Removes tags that were pushed to this registry. An image with other tags is kept.
    async fn delete_manifest(
        &self,
        repository: &str,
        reference: &TagOrDigest,
    ) -> Result<Reply, RegistryError> {
        let local_name = names::pushed_name(repository)?;
        let names: Vec<Reference> = match reference {
            TagOrDigest::Tag(tag) => vec![local_name.with_tag(tag)?],
            TagOrDigest::Digest(digest) => {
                let has_digest = |tag: &Reference| {
                    tag.name() == local_name.name()
                        && self.store.manifest_for_tag(tag).as_ref() == Some(digest)
                };
                let tags = self.store.tags().into_iter().filter(has_digest);
                tags.chain([local_name.with_digest(digest.clone())])
                    .collect()
            }
        };
        let (store, in_use) = (self.store.clone(), Arc::clone(&self.in_use));
        let removed = blocking(move || {
            let mut removed = 0;
            for name in names {
                removed += usize::from(store.remove_artifact(&name)?);
                match store.remove(&name.to_string(), false, &*in_use) {
                    Ok(_) => removed += 1,
                    Err(error) if error.kind() == Kind::NotFound => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(removed)
        })
        .await?;
        match removed {
            0 => Err(RegistryError::manifest_unknown(format!(
                "no matching manifest was pushed to {repository}"
            ))),
            _ => Ok(reply::empty(StatusCode::ACCEPTED)),
        }
    }
}

fn unknown_repository(repository: &str) -> RegistryError {
    RegistryError::name_unknown(format!("repository {repository} not found on this host"))
}

fn paginated_reply(body: String, link: Option<String>) -> Reply {
    let reply = reply::json(StatusCode::OK, body);
    match link {
        Some(link) => reply::with_header(reply, LINK.as_str(), &link),
        None => reply,
    }
}

fn upload_reply(status: StatusCode, repository: &str, id: &str, size: u64) -> Reply {
    let location = format!("/v2/{repository}/blobs/uploads/{id}");
    let reply = reply::empty(status);
    let reply = reply::with_header(reply, LOCATION.as_str(), &location);
    let reply = reply::with_header(reply, "docker-upload-uuid", id);
    reply::with_header(reply, RANGE.as_str(), &range_header(size))
}

fn created_blob(repository: &str, digest: &Digest) -> Reply {
    let location = format!("/v2/{repository}/blobs/{digest}");
    let reply = reply::empty(StatusCode::CREATED);
    let reply = reply::with_header(reply, LOCATION.as_str(), &location);
    reply::with_header(reply, DIGEST_HEADER, digest.as_str())
}

/// Whether an `Accept` header allows the media type. Without any header, all types are allowed.
fn accepts<'a>(
    headers: impl Iterator<Item = &'a hyper::header::HeaderValue>,
    media_type: &str,
) -> bool {
    let mut has_header = false;
    for header in headers {
        has_header = true;
        let text = header.to_str().unwrap_or_default();
        let mut types = text
            .split(',')
            .map(|accepted| accepted.split(';').next().unwrap_or_default().trim());
        if types.any(|accepted| {
            matches!(accepted, "*/*" | "application/*" | "") || accepted == media_type
        }) {
            return true;
        }
    }
    !has_header
}
