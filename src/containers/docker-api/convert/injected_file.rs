//! Converts `OrcFiles`: small files that are injected into a container from memory. This is an orc extension,
//! because Docker has secrets and configs only in a swarm. The files appear in requests but never in
//! responses.

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orc_base::{Error, Result};
use orc_host::container::{Content, FileSource, InjectedFile};

use crate::convert::mount::path_to_string;
use crate::wire::container as wire;

/// Encodes one element of `OrcFiles`.
pub(crate) fn to_wire(file: &InjectedFile) -> Result<wire::InjectedFile> {
    let (source, content) = match &file.source {
        FileSource::Content(content) => (String::new(), Some(STANDARD.encode(&content.0))),
        FileSource::Path(path) => (path_to_string(path)?, None),
    };
    Ok(wire::InjectedFile {
        target: file.target.clone(),
        source,
        content,
        uid: file.uid,
        gid: file.gid,
        mode: file.mode,
    })
}

/// The inverse of [`to_wire`].
pub(crate) fn from_wire(file: &wire::InjectedFile) -> Result<InjectedFile> {
    let source = match &file.content {
        Some(text) => FileSource::Content(Content(STANDARD.decode(text).map_err(|_| {
            Error::invalid(format!(
                "`OrcFiles` at `{}`: content is not valid base64",
                file.target
            ))
        })?)),
        None => FileSource::Path(PathBuf::from(&file.source)),
    };
    Ok(InjectedFile {
        target: file.target.clone(),
        source,
        uid: file.uid,
        gid: file.gid,
        mode: file.mode,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_round_trip_and_debug_hides_content() {
        for source in [
            FileSource::Content(Content(b"geheim\0\xff".to_vec())),
            FileSource::Content(Content(Vec::new())),
            FileSource::Path("/etc/hostname".into()),
        ] {
            let file = InjectedFile {
                target: "/run/secrets/s".into(),
                source,
                uid: 7,
                gid: 8,
                mode: 0o400,
            };
            let encoded = to_wire(&file).unwrap();
            assert_eq!(from_wire(&encoded).unwrap(), file);
            assert!(!format!("{file:?}").contains("geheim"));
        }
        let broken = wire::InjectedFile {
            content: Some("%".into()),
            ..Default::default()
        };
        assert!(from_wire(&broken).is_err());
    }
}
