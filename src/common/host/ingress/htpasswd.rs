//! Parses Apache htpasswd files. Errors never quote a line, because it may contain a password.

use std::collections::BTreeMap;

use orc_base::{Error, Result};

/// A higher cost would occupy the proxy for seconds per check.
const MAX_BCRYPT_COST: u32 = 14;
const MAX_SHA_ROUNDS: u32 = 1_000_000;

/// The algorithm of a password hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    /// `htpasswd -B`.
    Bcrypt,
    /// `htpasswd -2` and `-5`.
    ShaCrypt,
    /// `htpasswd -m`, its default, and `openssl passwd -1`.
    Md5Crypt,
    /// `htpasswd -s`.
    Sha1,
}

impl Scheme {
    /// Detects the scheme. Returns `None` if the hash is malformed, unsupported or too costly.
    pub fn detect(hash: &str) -> Option<Self> {
        let is_encoded = |text: &str, length: usize, symbols: &[u8]| {
            text.len() == length
                && text
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || symbols.contains(&byte))
        };
        if let Some(digest) = hash.strip_prefix("{SHA}") {
            return is_encoded(digest.strip_suffix('=')?, 27, b"+/").then_some(Self::Sha1);
        }
        let mut fields: Vec<&str> = hash.strip_prefix('$')?.split('$').collect();
        if let ["5" | "6", rounds, _, _] = fields[..]
            && (1000..=MAX_SHA_ROUNDS)
                .contains(&rounds.strip_prefix("rounds=")?.parse::<u32>().ok()?)
        {
            fields.remove(1);
        }
        let (scheme, length) = match fields[..] {
            ["2a" | "2b" | "2y", cost, _]
                if (4..=MAX_BCRYPT_COST).contains(&cost.parse::<u32>().ok()?) =>
            {
                (Self::Bcrypt, 53)
            }
            ["5", salt, _] if salt.len() <= 16 => (Self::ShaCrypt, 43),
            ["6", salt, _] if salt.len() <= 16 => (Self::ShaCrypt, 86),
            ["1" | "apr1", salt, _] if salt.len() <= 8 => (Self::Md5Crypt, 22),
            _ => return None,
        };
        is_encoded(fields[2], length, b"./").then_some(scheme)
    }
}

/// Returns the password hashes by user. As in nginx, a user's first line wins and a third field is a comment.
pub fn parse(text: &str) -> Result<BTreeMap<String, String>> {
    let mut users = BTreeMap::new();
    for (index, line) in orc_base::text::decode_lossy(text.as_bytes())
        .lines()
        .map(str::trim)
        .enumerate()
    {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let mut fields = line.split(':');
        let (user, hash) = (
            fields.next().unwrap_or_default(),
            fields.next().unwrap_or_default(),
        );
        if user.is_empty() || user.contains(char::is_control) || Scheme::detect(hash).is_none() {
            return Err(Error::invalid(format!(
                "line {}: expected USER:HASH with bcrypt (cost at most {MAX_BCRYPT_COST}), SHA-crypt, MD5 or SHA-1; create it with `htpasswd -nB USER`",
                index + 1
            )));
        }
        users
            .entry(user.to_owned())
            .or_insert_with(|| hash.to_owned());
    }
    if users.is_empty() {
        return Err(Error::invalid(
            "no users found; create one with `htpasswd -nB USER`",
        ));
    }
    Ok(users)
}

#[test]
fn accepts_bom_and_crlf_and_never_leaks_passwords() {
    let hash = "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";
    let users = parse(&format!(
        "\u{feff}ann:{hash} \r\n\r\n# former staff\r\nzoë:{hash}:Sales"
    ))
    .unwrap();
    assert_eq!([&users["ann"], &users["zoë"]], [hash; 2]);
    let costly = format!("ann:$2y$31${}", "a".repeat(53));
    for text in [
        "",
        "hunter2",
        "ann:",
        "ann:hunter2",
        "ann:$apr1$hunter2",
        &costly,
    ] {
        assert!(!parse(text).unwrap_err().to_string().contains("hunter2"));
    }
}
