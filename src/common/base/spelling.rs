//! "Did you mean" suggestions for mistyped words.
//!
//! They are only for error messages: input is never corrected automatically.

/// Shorter words are close to everything, so they neither get a suggestion nor are suggested.
const MIN_LETTERS: usize = 3;
const MAX_CANDIDATES: usize = 1_000;

/// The closest known word, if at most a third of the letters differ. Returns `None` for words of fewer than
/// three letters.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let letters = |word: &str| word.chars().take(64).count();
    if letters(word) < MIN_LETTERS {
        return None;
    }
    let limit = (letters(word) / 3).min(3);
    known
        .into_iter()
        .take(MAX_CANDIDATES)
        .filter(|candidate| letters(candidate) >= MIN_LETTERS)
        .filter(|candidate| letters(candidate).abs_diff(letters(word)) <= limit)
        .map(|candidate| (distance(word, candidate), candidate))
        .filter(|(distance, _)| *distance <= limit)
        .min()
        .map(|(_, candidate)| candidate)
}

/// The edit distance (insertions, deletions, substitutions and adjacent swaps) between the first 64
/// characters of two words.
fn distance(a: &str, b: &str) -> usize {
    let truncated = |word: &str| word.chars().take(64).collect::<String>();
    strsim::osa_distance(&truncated(a), &truncated(b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_only_close_matches() {
        let known = ["chown", "chmod", "from", "link"];
        assert_eq!(nearest("chwon", known), Some("chown"));
        assert_eq!(nearest("form", known), Some("from"));
        assert_eq!(nearest("parents", known), None);
        assert_eq!(nearest("", known), None);
        let known = ["image", "ports", "environment", "volumes"];
        assert_eq!(nearest("iamge", known), Some("image"));
        assert_eq!(nearest("enviroment", known), Some("environment"));
        assert_eq!(nearest("helicopter", known), None);
        assert_eq!(nearest("port", known), Some("ports"));
    }

    #[test]
    fn short_words_get_no_suggestion() {
        for (word, known) in [
            ("A", "B"),
            ("ab", "abc"),
            ("x", "xy"),
            ("abc", "ab"),
            ("é", "e"),
        ] {
            assert_eq!(nearest(word, [known]), None, "{word}");
        }
        assert_eq!(nearest("cdm", ["cmd"]), Some("cmd"));
    }
}
