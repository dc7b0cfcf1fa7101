//! Splits output into the entries of line-based log drivers: lines, and 16 KiB parts of longer ones.

use crate::log::format::Stream;

/// Docker splits longer lines; shippers join the entries that lack a newline.
pub(super) const MAX_LINE: usize = 16 << 10;

/// The unfinished entry of each stream.
#[derive(Debug, Default)]
pub(super) struct LineBuffer([Vec<u8>; 2]);

impl LineBuffer {
    /// Appends `bytes`, then removes and returns the complete entries. With `flush`, returns everything.
    pub(super) fn take(&mut self, stream: Stream, bytes: &[u8], flush: bool) -> Vec<u8> {
        let unfinished = &mut self.0[usize::from(stream == Stream::Stderr)];
        let mut text = std::mem::take(unfinished);
        text.extend_from_slice(bytes);
        let mut end = memchr::memrchr(b'\n', &text).map_or(0, |index| index + 1);
        while let Some(length) = entry_length(&text[end..], flush) {
            end += length;
        }
        *unfinished = text.split_off(end);
        text
    }
}

/// The entries in a result of [`LineBuffer::take`], with their newlines.
pub(super) fn entries(mut text: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (entry, rest) = text.split_at(entry_length(text, true)?);
        text = rest;
        Some(entry)
    })
}

/// Docker's name for a stream.
pub(super) fn stream_name(stream: Stream) -> &'static str {
    match stream {
        Stream::Stdout => "stdout",
        Stream::Stderr => "stderr",
    }
}

/// The length of the next entry in `text`, if it is complete.
fn entry_length(text: &[u8], flush: bool) -> Option<usize> {
    if let Some(newline) = memchr::memchr(b'\n', &text[..text.len().min(MAX_LINE)]) {
        return Some(newline + 1);
    }
    if text.len() > MAX_LINE {
        let starts_character = |index: &usize| text[*index] & 0xc0 != 0x80;
        return (MAX_LINE - 3..=MAX_LINE)
            .rfind(starts_character)
            .or(Some(MAX_LINE));
    }
    (flush && !text.is_empty()).then_some(text.len())
}
