//! Fuzzes the image reference and digest parsers.

#![no_main]

use libfuzzer_sys::fuzz_target;
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

fuzz_target!(|text: &str| {
    if let Ok(digest) = Digest::parse(text) {
        assert_eq!(digest.as_str(), text);
        assert!(digest.hex().len() == digest.algorithm().digits());
    }
    match Reference::parse(text) {
        Ok(reference) => {
            // The canonical and the familiar form parse to the same reference.
            for spelling in [reference.to_string(), reference.familiar()] {
                assert_eq!(
                    Reference::parse(&spelling).ok().as_ref(),
                    Some(&reference),
                    "{spelling}"
                );
            }
            // The registry and repository are used in URLs.
            let plain = |part: &str| part.bytes().all(|byte| byte.is_ascii_graphic());
            assert!(plain(reference.registry()) && plain(reference.repository()));
            assert!(
                !reference
                    .repository()
                    .split('/')
                    .any(|part| matches!(part, "" | "." | ".."))
            );
        }
        Err(error) => {
            let text = error.to_string();
            assert!(text.len() < 2_000 && !text.contains('\n'), "{text}");
        }
    }
});
