//! Swarm-style IDs: 25 characters from `0-9a-z`.
//!
//! An object's ID is derived from its UID and a node's ID from its name, so every component computes the same
//! ID without coordination.

use orc_base::id::random_bytes;

/// The number of base-36 digits needed for 128 bits.
const LENGTH: usize = 25;
const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

/// Derives the ID from an object's UID or a node's name.
pub fn from_uid(uid: &str) -> String {
    let hex: String = uid.chars().filter(|c| *c != '-').collect();
    let number = match u128::from_str_radix(&hex, 16) {
        Ok(number) if hex.len() == 32 => number,
        _ => u128::from(hash(uid)) << 64 | u128::from(hash(&format!("{uid}/"))),
    };
    to_base36(number)
}

/// Whether a text has the form of an ID.
pub fn is_valid(text: &str) -> bool {
    text.len() == LENGTH && text.bytes().all(|digit| DIGITS.contains(&digit))
}

pub fn random() -> String {
    to_base36(u128::from_le_bytes(random_bytes::<16>()))
}

/// The 64-bit FNV-1a hash.
pub fn hash(text: &str) -> u64 {
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    text.bytes().fold(0xcbf2_9ce4_8422_2325, mix)
}

fn to_base36(mut number: u128) -> String {
    let mut id = [b'0'; LENGTH];
    for digit in id.iter_mut().rev() {
        *digit = DIGITS[(number % 36) as usize];
        number /= 36;
    }
    id.iter().copied().map(char::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_25_characters_and_distinct() {
        let id = from_uid("00000000-0000-0000-0000-000000000025");
        assert_eq!(id, "0000000000000000000000011");
        assert_eq!(
            from_uid("ffffffff-ffff-ffff-ffff-ffffffffffff"),
            "f5lxx1zz5pnorynqglhzmsp33"
        );
        assert_ne!(from_uid("deploy-web"), from_uid("deploy-db"));
        assert_eq!(from_uid("deploy-web").len(), LENGTH);
    }
}
