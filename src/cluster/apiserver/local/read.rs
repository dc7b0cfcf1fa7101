//! Get and list: `resourceVersion` semantics, and pagination over a consistent snapshot.
//!
//! <https://kubernetes.io/docs/reference/using-api/api-concepts/#resource-versions>

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use orc_base::Kind;
use orc_store::{Consistency, Index, IndexHint, Key, Listing, Range, Revision};
use serde::{Deserialize, Serialize};

use crate::local::context::Cluster;
use crate::local::keys;
use orc_kube::Object;
use orc_kube::kind::ObjectKind;
use orc_kube::kinds::POD;
use orc_kube::selector::{FieldSelector, LabelSelector};
use orc_kube::{List, ListOptions, Scope, Target, VersionMatch};
use orc_kube::{Result, Status};

/// The minimum number of entries read from the store at once for a filtered list.
const FILTERED_PAGE_SIZE: usize = 500;
/// The maximum lifetime of a continue token, as in Kubernetes.
const TOKEN_TTL_SECONDS: i64 = 300;
const SHORT_ID_LENGTH: usize = 12;

/// Serves reads, waiting a bounded time for a requested `resourceVersion`.
pub(crate) struct Reader(pub(crate) Cluster);

/// The contents of a `continue` token.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct ContinueToken {
    /// The `resourceVersion` of all pages, or -1 for the latest.
    rv: i64,
    /// The key to resume after, without the scope's prefix.
    start: String,
    /// The expiry as a Unix timestamp, or 0 for none.
    #[serde(default)]
    expires: i64,
}

impl Reader {
    pub(crate) async fn get(&self, target: &Target, version: &str) -> Result<Object> {
        let key = keys::key(target.kind, &target.namespace, &target.name)?;
        let read = match parse_version(version)? {
            None => Consistency::Latest,
            Some(0) => Consistency::Local,
            Some(version) => Consistency::AtLeast(Revision(version)),
        };
        let found = self
            .with_timeout(read, self.0.store.get(&key, read))
            .await?;
        let entry = found
            .entry
            .ok_or_else(|| Status::not_found(target.kind, &target.name))?;
        let mut objects = [self.0.decode_cache.decode(target.kind, &entry)?];
        self.0
            .convert_from_storage(&self.0.strategy(target.kind).await?, &mut objects)
            .await?;
        let [object] = objects;
        Ok(object)
    }

    pub(crate) async fn list(&self, scope: &Scope, options: &ListOptions) -> Result<List> {
        options.fields.check(scope.kind).map_err(Status::from)?;
        let (mut read, mut after) = list_start(options)?;
        let prefix = prefix(scope, &options.fields);
        let filtered = !options.labels.is_empty() || !options.fields.is_empty();
        let mut list = List::default();
        loop {
            let range = Range {
                prefix: prefix.clone(),
                hint: index_hint(scope, &options.fields),
                after: after
                    .as_ref()
                    .map(|start| Key::new(format!("{}{start}", scope_prefix(scope))))
                    .transpose()?,
                limit: match (options.limit, filtered) {
                    (0, _) => 0,
                    (limit, false) => limit,
                    (limit, true) => limit.max(FILTERED_PAGE_SIZE),
                },
            };
            let page = self
                .read_page(&range, read, options, after.as_deref())
                .await?;
            read = Consistency::Exactly(page.revision);
            list.version = page.revision.to_string();
            let consumed = self
                .append_matching(&page, scope, options, &mut list)
                .await?;
            let has_more = page.remaining > 0 || consumed < page.entries.len();
            let full = options.limit > 0 && list.items.len() >= options.limit;
            after = page.entries[..consumed]
                .last()
                .map(|entry| entry.key.as_str()[scope_prefix(scope).len()..].to_owned());
            if !has_more || full || options.limit == 0 {
                if has_more && let Some(start) = after {
                    list.continue_token = ContinueToken {
                        rv: i64::try_from(page.revision.0).unwrap_or(-1),
                        start,
                        expires: self.0.clock.now().secs() + TOKEN_TTL_SECONDS,
                    }
                    .encode();
                    list.remaining = (!filtered).then_some(page.remaining);
                }
                return Ok(list);
            }
        }
    }

    pub(crate) async fn pods_by_container(&self, id: &str) -> Result<Vec<Object>> {
        let prefix = keys::prefix(&POD, "");
        let hint = id.get(..SHORT_ID_LENGTH).map(|short| {
            let value = format!("orc://{short}");
            let index = Index {
                prefix: prefix.clone(),
                field: "containerID",
                max_len: value.len(),
            };
            IndexHint { index, value }
        });
        let range = Range {
            prefix,
            hint,
            ..Range::default()
        };
        let entries = self.0.store.list(&range, Consistency::Local).await?.entries;
        entries
            .iter()
            .map(|entry| Ok(self.0.decode_cache.decode_without_caching(&POD, entry)?))
            .collect()
    }

    async fn read_page(
        &self,
        range: &Range,
        read: Consistency,
        options: &ListOptions,
        start: Option<&str>,
    ) -> Result<Listing> {
        let result = self
            .with_timeout(read, self.0.store.list(range, read))
            .await;
        let is_expired = |token: ContinueToken| {
            (1..self.0.clock.now().secs()).contains(&token.expires)
                || result.as_ref().is_err_and(|status| status.code() == 410)
        };
        if options.continue_token.is_empty()
            || !is_expired(ContinueToken::decode(&options.continue_token)?)
        {
            return result;
        }
        let inconsistent_token = ContinueToken {
            rv: -1,
            start: start.unwrap_or_default().to_owned(),
            expires: 0,
        };
        Err(Status::expired(
                    "The provided continue parameter is too old to display a consistent list result. You can start a new list without the continue parameter, or use the continue token in this response to retrieve the remainder of the results. Continuing with the provided token results in an inconsistent list - objects that were created, modified, or deleted between the time the first chunk was returned and now may show up in the list.",
                )
                .with_continue(inconsistent_token.encode()))
    }

    /// Appends the page's matching objects until the list is full. Returns the number of entries consumed.
    async fn append_matching(
        &self,
        page: &Listing,
        scope: &Scope,
        options: &ListOptions,
        list: &mut List,
    ) -> Result<usize> {
        let candidates = page.entries.iter().enumerate().filter(|(_, entry)| {
            options.labels.could_match(&entry.value) && options.fields.could_match(&entry.value)
        });
        let (positions, entries): (Vec<usize>, Vec<_>) = candidates.unzip();
        let objects = entries.into_iter().map(|entry| {
            self.0
                .decode_cache
                .decode_without_caching(scope.kind, entry)
        });
        let mut objects = objects.collect::<orc_base::Result<Vec<_>>>()?;
        if !options.unconverted {
            self.0
                .convert_from_storage(&self.0.strategy(scope.kind).await?, &mut objects)
                .await?;
        }
        for (index, object) in positions.into_iter().zip(objects) {
            if options.limit > 0 && list.items.len() == options.limit {
                return Ok(index);
            }
            if matches_selectors(scope.kind, &object, &options.labels, &options.fields) {
                list.items.push(object);
            }
        }
        Ok(page.entries.len())
    }

    /// Awaits a read, with a timeout if it needs a revision that the store may not have reached.
    async fn with_timeout<T>(
        &self,
        read: Consistency,
        result: impl Future<Output = orc_base::Result<T>>,
    ) -> Result<T> {
        let requested = match read {
            Consistency::AtLeast(revision) | Consistency::Exactly(revision) => revision.0,
            Consistency::Latest | Consistency::Local => return result.await.map_err(Status::from),
        };
        match tokio::time::timeout(self.0.settings.version_timeout, result).await {
            Ok(Ok(found)) => Ok(found),
            Ok(Err(error)) if error.kind() == Kind::Expired => Err(Status::expired(format!(
                "The resourceVersion for the provided list is too old: {error}"
            ))),
            Ok(Err(error)) if error.kind() == Kind::Invalid => Err(Status::too_large_version(
                requested,
                self.current_revision().await,
            )),
            Ok(Err(error)) => Err(error.into()),
            Err(_) => Err(Status::too_large_version(
                requested,
                self.current_revision().await,
            )),
        }
    }

    async fn current_revision(&self) -> u64 {
        let empty_range = Range {
            prefix: "/nothing/".to_owned(),
            ..Range::default()
        };
        let found = self.0.store.list(&empty_range, Consistency::Local).await;
        found.map_or(0, |listing| listing.revision.0)
    }
}

/// The key prefix of a scope.
fn scope_prefix(scope: &Scope) -> String {
    let namespace = if scope.kind.namespaced {
        &scope.namespace
    } else {
        ""
    };
    keys::prefix(scope.kind, namespace)
}

/// The key prefix of a list. A `metadata.name` selector narrows it.
pub(crate) fn prefix(scope: &Scope, fields: &FieldSelector) -> String {
    let is_single_scope = !scope.kind.namespaced || !scope.namespace.is_empty();
    match fields.name() {
        Some(name) if is_single_scope => format!("{}{name}", scope_prefix(scope)),
        _ => scope_prefix(scope),
    }
}

/// Every node lists and watches the pods that are bound to it, so those are indexed.
pub(crate) fn index_hint(scope: &Scope, fields: &FieldSelector) -> Option<IndexHint> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    let (_, value) = fields.equalities().into_iter().find(|(field, value)| {
        scope.kind == &POD
            && field == "spec.nodeName"
            && !value.is_empty()
            && value.bytes().all(is_plain)
    })?;
    let index = Index {
        prefix: keys::prefix(&POD, ""),
        field: "nodeName",
        max_len: usize::MAX,
    };
    Some(IndexHint { index, value })
}

/// Whether an object matches both selectors.
pub(crate) fn matches_selectors(
    kind: &ObjectKind,
    object: &Object,
    labels: &LabelSelector,
    fields: &FieldSelector,
) -> bool {
    (labels.is_empty() || labels.matches(&object.labels()))
        && (fields.is_empty() || fields.matches(kind, object))
}

/// The read consistency of a list, and the key to resume after.
fn list_start(options: &ListOptions) -> Result<(Consistency, Option<String>)> {
    let version = parse_version(&options.version)?;
    if !options.continue_token.is_empty() {
        if options.version_match != VersionMatch::Unset {
            return Err(Status::bad_request(
                "resourceVersionMatch: Forbidden: resourceVersionMatch is forbidden when continue is provided",
            ));
        }
        if version.is_some_and(|version| version != 0) {
            return Err(Status::bad_request(
                "specifying resource version is not allowed when using continue",
            ));
        }
        let token = ContinueToken::decode(&options.continue_token)?;
        let read = match u64::try_from(token.rv) {
            Ok(version) => Consistency::Exactly(Revision(version)),
            Err(_) => Consistency::Latest,
        };
        return Ok((read, Some(token.start).filter(|start| !start.is_empty())));
    }
    let read = match (options.version_match, version) {
        (VersionMatch::Unset, None) => Consistency::Latest,
        (_, None) => {
            return Err(Status::bad_request(
                "resourceVersionMatch: Forbidden: resourceVersionMatch is forbidden unless resourceVersion is provided",
            ));
        }
        (VersionMatch::Exact, Some(0)) => {
            return Err(Status::bad_request(
                "resourceVersionMatch: Forbidden: resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"",
            ));
        }
        (_, Some(0)) => Consistency::Local,
        (VersionMatch::Exact, Some(version)) => Consistency::Exactly(Revision(version)),
        (VersionMatch::NotOlderThan, Some(version)) => Consistency::AtLeast(Revision(version)),
        (VersionMatch::Unset, Some(version)) => match options.limit {
            0 => Consistency::AtLeast(Revision(version)),
            _ => Consistency::Exactly(Revision(version)),
        },
    };
    Ok((read, None))
}

/// Parses a `resourceVersion`. Returns `None` if it is empty.
pub(crate) fn parse_version(version: &str) -> Result<Option<u64>> {
    match version {
        "" => Ok(None),
        _ => version.parse().map(Some).map_err(|_| {
            Status::bad_request(format!(
                "resourceVersion: Invalid value: {version:?}: must be an integer returned by a list or watch"
            ))
        }),
    }
}

impl ContinueToken {
    fn encode(&self) -> String {
        BASE64_URL_SAFE_NO_PAD
            .encode(serde_json::to_vec(self).expect("a continue token serializes to JSON"))
    }

    fn decode(text: &str) -> Result<Self> {
        let invalid = || {
            Status::bad_request(
                "continue key is not valid: it must be a token returned by a previous list",
            )
        };
        if text.len() > 4096 {
            return Err(invalid());
        }
        let bytes = BASE64_URL_SAFE_NO_PAD
            .decode(text.trim_end_matches('='))
            .map_err(|_| invalid())?;
        let token: Self = serde_json::from_slice(&bytes).map_err(|_| invalid())?;
        match token.start.chars().any(char::is_control) || token.start.contains("..") {
            true => Err(invalid()),
            false => Ok(token),
        }
    }
}
