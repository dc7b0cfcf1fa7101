//! Generates default names such as `calm_noether`. They are valid container names and, with `-` instead of
//! `_`, valid DNS labels.

use crate::id::random_bytes;
use crate::name::Name;

const ADJECTIVES: [&str; 48] = [
    "amber", "brave", "bright", "brisk", "calm", "clever", "copper", "cosy", "crisp", "curious",
    "daring", "deft", "eager", "early", "fair", "fleet", "gentle", "glad", "golden", "hardy",
    "honest", "humble", "jolly", "keen", "kind", "light", "lively", "loyal", "lucid", "merry",
    "mild", "neat", "noble", "patient", "plain", "proud", "quick", "quiet", "ready", "silver",
    "steady", "sturdy", "sunny", "swift", "tidy", "warm", "wise", "witty",
];

const SURNAMES: [&str; 48] = [
    "abel",
    "banach",
    "boole",
    "borg",
    "cantor",
    "cauchy",
    "cerf",
    "church",
    "curie",
    "dijkstra",
    "erdos",
    "euler",
    "fermat",
    "galois",
    "gauss",
    "godel",
    "hamilton",
    "hamming",
    "hilbert",
    "hoare",
    "hopper",
    "huffman",
    "jacobi",
    "kepler",
    "klein",
    "knuth",
    "lamport",
    "laplace",
    "leibniz",
    "liskov",
    "lovelace",
    "markov",
    "milner",
    "naur",
    "noether",
    "pascal",
    "perlman",
    "postel",
    "ramanujan",
    "ritchie",
    "shannon",
    "stallings",
    "tarski",
    "thompson",
    "turing",
    "ulam",
    "wiener",
    "wirth",
];

/// Returns a name for which `is_taken` is false. After several collisions, a random number is appended.
pub fn random_name(is_taken: impl Fn(&str) -> bool) -> Name {
    let mut attempt = 0_u32;
    loop {
        let bytes = random_bytes::<4>();
        let adjective = ADJECTIVES[usize::from(bytes[0]) % ADJECTIVES.len()];
        let surname = SURNAMES[usize::from(bytes[1]) % SURNAMES.len()];
        let name = match attempt {
            0..6 => format!("{adjective}_{surname}"),
            _ => format!(
                "{adjective}_{surname}{}",
                u16::from_le_bytes([bytes[2], bytes[3]])
            ),
        };
        attempt += 1;
        if let (false, Ok(name)) = (is_taken(&name), name.parse()) {
            return name;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn avoids_taken_names() {
        let name = random_name(|_| false);
        assert!(name.contains('_'));
        let numbered = random_name(|name| !name.ends_with(|last: char| last.is_ascii_digit()));
        assert!(numbered.ends_with(|last: char| last.is_ascii_digit()));
    }
}
