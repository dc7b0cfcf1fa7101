//! Lists the tags of a repository, page by page.

use bytes::Bytes;
use reqwest::Method;
use reqwest::header::{HeaderMap, LINK};
use serde::Deserialize;

use orc_base::{Context, Error, Result};
use orc_notation::reference::Reference;

use crate::client::errors::Operation;
use crate::client::http::RequestSpec;
use crate::client::session::{Endpoint, Session};

/// Google's registries add an entry for each digest, and put all on one page.
const MAX_PAGE_BYTES: u64 = 32 << 20;
const PAGE_SIZE: &str = "1000";
const MAX_PAGES: usize = 100;
const MAX_TAGS: usize = 100_000;

struct Page {
    tags: Vec<String>,
    /// Whether the response has a `Link` header for a next page.
    has_more: bool,
    /// The query of that link. Some registries have an opaque cursor in it.
    next: Option<String>,
}

impl Session {
    /// All tags of the repository, sorted.
    pub async fn tags(&self, reference: &Reference) -> Result<Vec<String>> {
        let mut tags: Vec<String> = Vec::new();
        let mut next: Option<String> = None;
        for _ in 0..MAX_PAGES {
            let last = tags.last().cloned();
            let build = |endpoint: &Endpoint| {
                let mut url = endpoint.url("tags/list")?;
                url.query_pairs_mut().append_pair("n", PAGE_SIZE);
                if let Some(next) = &next {
                    let cursor =
                        Vec::from_iter(next.split('&').filter(|pair| !pair.starts_with("n=")));
                    url.set_query(Some(&format!("n={PAGE_SIZE}&{}", cursor.join("&"))));
                } else if let Some(last) = &last {
                    url.query_pairs_mut().append_pair("last", last);
                }
                Ok(RequestSpec::new(Method::GET, url))
            };
            let parse = |headers: &HeaderMap, bytes: Bytes| parse_page(reference, headers, &bytes);
            let page = self
                .request_body(&build, Operation::Tags, MAX_PAGE_BYTES, parse)
                .await?;
            // A registry that ignores `last` returns the first page every time.
            let is_new_page = page.tags.first() != tags.first() || tags.is_empty();
            let has_more = page.has_more && is_new_page && !page.tags.is_empty();
            next = page.next;
            if is_new_page {
                tags.extend(page.tags);
            }
            if tags.len() > MAX_TAGS {
                break;
            }
            if !has_more {
                tags.sort_unstable();
                tags.dedup();
                return Ok(tags);
            }
        }
        Err(Error::exhausted(format!(
            "{} lists too many tags for {} (limit {MAX_TAGS}): specify a tag",
            self.display_name(),
            reference.familiar_name()
        )))
    }
}

fn parse_page(reference: &Reference, headers: &HeaderMap, bytes: &[u8]) -> Result<Page> {
    #[derive(Deserialize)]
    struct Body {
        #[serde(default)]
        /// Nexus has `null` among them.
        tags: Option<Vec<Option<String>>>,
    }

    let body: Body = serde_json::from_slice(bytes)
        .map_err(|error| Error::invalid(error.to_string()))
        .context(|| "parse the registry's tag list")?;
    let tags = Vec::from_iter(body.tags.into_iter().flatten().flatten());
    for tag in &tags {
        reference
            .with_tag(tag)
            .context(|| "parse the registry's tag list")?;
    }
    let links = headers.get_all(LINK).into_iter();
    let next = links
        .filter_map(|value| value.to_str().ok())
        .flat_map(|text| text.split('<'))
        .filter_map(|link| link.split_once('>'))
        .find(|(_, parameters)| parameters.contains("next"))
        .and_then(|(url, _)| Some(url.split_once('?')?.1.to_owned()));
    Ok(Page {
        next,
        has_more: headers.contains_key(LINK),
        tags,
    })
}
