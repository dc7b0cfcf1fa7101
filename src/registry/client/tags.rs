//! Lists the tags of a repository, page by page.

use bytes::Bytes;
use reqwest::Method;
use reqwest::header::{HeaderMap, LINK};
use serde::Deserialize;

use orc_base::{Context, Error, Result};
use orc_spec::reference::Reference;

use crate::client::http::Ask;
use crate::client::refusal::Asked;
use crate::client::session::{Endpoint, Session};

/// The most bytes of one page of tags, how many pages are read, and how many tags kept.
const MAX_PAGE_BYTES: u64 = 1 << 20;
const MAX_PAGES: usize = 100;
const MAX_TAGS: usize = 100_000;

/// One page.
struct Page {
    tags: Vec<String>,
    /// Whether the registry says that there are more.
    more: bool,
}

impl Session {
    /// All tags of the repository, sorted.
    pub async fn tags(&self, reference: &Reference) -> Result<Vec<String>> {
        let mut tags: Vec<String> = Vec::new();
        for _ in 0..MAX_PAGES {
            let last = tags.last().cloned();
            let make = |at: &Endpoint| {
                let mut url = at.url("tags/list")?;
                url.query_pairs_mut().append_pair("n", "1000");
                if let Some(last) = &last {
                    url.query_pairs_mut().append_pair("last", last);
                }
                Ok(Ask::new(Method::GET, url))
            };
            let read = |headers: &HeaderMap, bytes: Bytes| read(reference, headers, &bytes);
            let page = self
                .ask_whole(&make, Asked::Tags, MAX_PAGE_BYTES, read)
                .await?;
            // A registry that does not heed `last` begins anew each time.
            let new = page.tags.first() != tags.first() || tags.is_empty();
            let more = page.more && new && !page.tags.is_empty();
            if new {
                tags.extend(page.tags);
            }
            if tags.len() > MAX_TAGS {
                break;
            }
            if !more {
                tags.sort_unstable();
                tags.dedup();
                return Ok(tags);
            }
        }
        Err(Error::exhausted(format!(
            "{} lists too many tags for {} (limit {MAX_TAGS}): specify a tag",
            self.who(),
            reference.familiar_name()
        )))
    }
}

fn read(reference: &Reference, headers: &HeaderMap, bytes: &[u8]) -> Result<Page> {
    #[derive(Deserialize)]
    struct Body {
        #[serde(default)]
        tags: Option<Vec<String>>,
    }

    let body: Body = serde_json::from_slice(bytes)
        .map_err(|error| Error::invalid(error.to_string()))
        .context(|| "parse the registry's tag list")?;
    let tags = body.tags.unwrap_or_default();
    for tag in &tags {
        reference
            .with_tag(tag)
            .context(|| "parse the registry's tag list")?;
    }
    Ok(Page {
        more: headers.contains_key(LINK),
        tags,
    })
}
