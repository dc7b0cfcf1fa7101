//! Orders image tags such as `17.2-alpine`, which are not semantic versions. No I/O.

/// The length of an abbreviated Git commit.
const MIN_HASH_DIGITS: usize = 7;

/// A tag's numbers, and the text around them.
pub(super) struct Version {
    shape: String,
    numbers: Vec<u64>,
}

impl Version {
    /// `None` for a tag without an order, such as `latest` or a commit.
    pub(super) fn parse(tag: &str) -> Option<Self> {
        let is_hash = |word: &str| {
            word.len() >= MIN_HASH_DIGITS
                && word.bytes().all(|byte| byte.is_ascii_hexdigit())
                && word.parse::<u64>().is_err()
        };
        let (mut shape, mut numbers) = (String::new(), Vec::new());
        for run in tag
            .as_bytes()
            .chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit())
        {
            let text = str::from_utf8(run).ok()?;
            if run[0].is_ascii_digit() {
                numbers.push(text.parse().ok()?);
                shape.push('#');
            } else {
                shape.push_str(text);
            }
        }
        (!numbers.is_empty() && !tag.split(['-', '.', '_']).any(is_hash))
            .then_some(Self { shape, numbers })
    }

    /// The later versions of the same shape, newest first: the newest of all, and the newest that keeps the first
    /// number, the first two, and so on.
    pub(super) fn successors(&self, tags: &[String]) -> Vec<String> {
        // A date such as `20250108` does not follow `3`.
        let digits = |version: &Self| version.numbers[0].max(1).ilog10();
        let mut later: Vec<_> = tags
            .iter()
            .filter_map(|tag| Some((Self::parse(tag)?, tag)))
            .filter(|(other, _)| {
                other.shape == self.shape
                    && other.numbers > self.numbers
                    && digits(other) <= digits(self) + 2
            })
            .collect();
        later.sort_by(|(a, _), (b, _)| b.numbers.cmp(&a.numbers));
        later.dedup_by_key(|(other, _)| {
            other
                .numbers
                .iter()
                .zip(&self.numbers)
                .position(|(a, b)| a != b)
        });
        later.into_iter().map(|(_, tag)| tag.clone()).collect()
    }
}

#[test]
fn only_later_tags_of_the_same_shape_are_successors() {
    for (tag, offered, expected) in [
        (
            "17.2-alpine",
            "17.1-alpine 17.9-alpine 17.10-alpine 17.11 18-alpine",
            "17.10-alpine",
        ),
        (
            "1.2.3",
            "1.2.4 1.2.5 1.3.0 2.0.0 3.0.0 4.0.0-rc1",
            "3.0.0 1.3.0 1.2.5",
        ),
        ("v9", "10 v10 v8 v9", "v10"),
        ("3", "4 20250108 99999999999999999999999", "4"),
        ("24.04", "24.4 24.10 22.10", "24.10"),
        ("1.2-r3", "1.2-r10 1.2-rc11", "1.2-r10"),
        ("latest", "1 latest", ""),
        ("sha-123a456", "sha-923a456", ""),
    ] {
        let offered = Vec::from_iter(offered.split(' ').map(str::to_owned));
        let found = Version::parse(tag).map(|version| version.successors(&offered));
        assert_eq!(found.unwrap_or_default().join(" "), expected, "{tag}");
    }
}
