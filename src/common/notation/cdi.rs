//! Qualified device names of the Container Device Interface: `vendor.com/class=name`.

/// Whether `text` is a qualified name, and not a device path.
pub fn is_qualified_name(text: &str) -> bool {
    let is_word = |word: &str, first: fn(char) -> bool, inner: &str| {
        word.starts_with(first)
            && word.ends_with(|c: char| c.is_ascii_alphanumeric())
            && word
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || inner.contains(c))
    };
    let parts = text.split_once('=');
    let parts = parts.and_then(|(kind, name)| Some((kind.split_once('/')?, name)));
    parts.is_some_and(|((vendor, class), name)| {
        is_word(vendor, |c| c.is_ascii_alphabetic(), "_-.")
            && is_word(class, |c| c.is_ascii_alphabetic(), "_-.")
            && is_word(name, |c| c.is_ascii_alphanumeric(), "_-.:")
    })
}
