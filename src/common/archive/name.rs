//! The names of entries, which are bytes from an untrusted source.

use orc_base::{Error, Result};

/// In bytes: the kernel's `PATH_MAX` without the NUL.
const MAX_PATH: usize = 4095;
/// Bytes per component: the kernel's `NAME_MAX`.
const MAX_NAME: usize = 255;
/// Components per path.
pub(crate) const MAX_DEPTH: usize = 512;

/// Splits a name into normal components; the root has none. Leading slashes, `.` and empty components are
/// dropped. `..` is resolved lexically, as in Docker, and must stay inside the root.
pub(crate) fn components(name: &[u8]) -> Result<Vec<&[u8]>> {
    if name.is_empty() {
        return Err(Error::invalid("empty name"));
    }
    if name.contains(&0) {
        return Err(Error::invalid("name contains a NUL byte"));
    }
    let mut path = Vec::new();
    for component in name.split(|byte| *byte == b'/') {
        match component {
            b"" | b"." => {}
            b".." if path.pop().is_some() => {}
            b".." => return Err(Error::invalid("path escapes the layer root through `..`")),
            _ if component.len() > MAX_NAME => {
                return Err(Error::invalid(format!(
                    "path component exceeds {MAX_NAME} bytes"
                )));
            }
            _ => path.push(component),
        }
    }
    if path
        .iter()
        .map(|component| component.len() + 1)
        .sum::<usize>()
        > MAX_PATH + 1
    {
        return Err(Error::invalid(format!("path exceeds {MAX_PATH} bytes")));
    }
    if path.len() > MAX_DEPTH {
        return Err(Error::invalid(format!(
            "path is nested more than {MAX_DEPTH} directories deep"
        )));
    }
    Ok(path)
}

/// Replaces the prefix `from` with `to`, given `rename = (from, to)`.
pub(crate) fn renamed(name: &[u8], rename: Option<&(Vec<u8>, Vec<u8>)>) -> Vec<u8> {
    match rename.and_then(|(from, to)| Some((name.strip_prefix(&from[..])?, to))) {
        Some((rest, to)) => [to, rest].concat(),
        None => name.to_vec(),
    }
}

/// Escapes, truncates and quotes an entry name for an error message.
pub fn quoted(name: &[u8]) -> String {
    let text = String::from_utf8_lossy(&name[..name.len().min(200)]);
    let text: String = text.chars().flat_map(char::escape_debug).collect();
    match name.len() > 200 {
        true => format!("`{text}…`"),
        false => format!("`{text}`"),
    }
}
