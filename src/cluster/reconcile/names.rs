//! Deterministic names for the objects that controllers create.
//!
//! A name depends only on the owner and an index. A controller that restarts after a decision generates the
//! same name again, and the store rejects the duplicate.

use orc_base::{Error, Result};
use serde::Serialize;

use crate::object::ResourceExt;

/// Kubernetes' alphabet for name suffixes. It has no vowels, so that no words can form.
const ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";
/// The maximum length before the suffix, so that the whole name fits the 63 bytes of a label.
const MAX_BASE_BYTES: usize = 57;

/// `base-xxxxx` for the object with index `slot` of the owner `uid`.
pub fn child_name(base: &str, uid: &str, slot: usize) -> String {
    let mut hash = u64::from(fnv(&format!("{uid}/{slot}"))) << 8 | (slot as u64 & 0xff);
    let mut suffix = String::new();
    for _ in 0..5 {
        suffix.push(char::from(ALPHABET[(hash % 27) as usize]));
        hash /= 27;
    }
    format!("{}-{suffix}", truncate(base, MAX_BASE_BYTES))
}

/// The seed of an owner's pod names. With the version, a replacement does not get the name of a pod that was just
/// deleted, since the owner's status has changed. A retry gets the same names unless the owner changed meanwhile.
pub fn seed(owner: &impl ResourceExt) -> String {
    let version = owner.meta().resource_version.as_deref();
    format!("{}/{}", owner.uid(), version.unwrap_or_default())
}

/// The first `count` names for `uid` that are not taken.
pub fn unused<'n>(
    base: &'n str,
    uid: &'n str,
    count: usize,
    taken: impl Fn(&str) -> bool + 'n,
) -> impl Iterator<Item = String> + 'n {
    let mut issued = std::collections::BTreeSet::new();
    (0..)
        .map(move |slot| child_name(base, uid, slot))
        .filter(move |name| !taken(name) && issued.insert(name.clone()))
        .take(count)
}

/// A short hash of `content`, such as `pod-template-hash`. `salt` is the collision count.
pub fn short_hash(content: &impl Serialize, salt: Option<i32>) -> Result<String> {
    let text = serde_json::to_string(content).map_err(Error::from)?;
    let salt = salt.filter(|salt| *salt > 0).map(|salt| salt.to_string());
    let hash = fnv(&format!("{text}{}", salt.unwrap_or_default()));
    let letter = |digit: u8| char::from(ALPHABET[usize::from(digit) % ALPHABET.len()]);
    Ok(hash.to_string().bytes().map(letter).collect())
}

/// Truncates a name to at most `bytes`, on a character boundary.
pub fn truncate(name: &str, bytes: usize) -> &str {
    let mut end = name.len().min(bytes);
    while !name.is_char_boundary(end) {
        end -= 1;
    }
    &name[..end]
}

/// 32-bit FNV-1a, with a final mixing step because the suffix uses the low bits.
fn fnv(text: &str) -> u32 {
    let mix = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let hash = text.bytes().fold(0x811c_9dc5, mix);
    (hash ^ (hash >> 15)).wrapping_mul(0x2c1b_3c6d)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_deterministic_and_skip_taken_ones() {
        let first: Vec<String> = unused("web", "u1", 3, |_| false).collect();
        let again: Vec<String> = unused("web", "u1", 3, |_| false).collect();
        assert_eq!(first, again);
        let rest: Vec<String> = unused("web", "u1", 2, |name| name == first[0]).collect();
        assert_eq!(rest, first[1..]);
        let many: std::collections::BTreeSet<_> = unused("web", "u1", 5000, |_| false).collect();
        assert_eq!(many.len(), 5000);
        assert_eq!(child_name(&"x".repeat(80), "u1", 0).len(), 63);
    }
}
