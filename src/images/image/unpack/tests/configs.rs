//! Malformed image configs in otherwise valid images, through both pull and load.

use orc_base::Result;
use orc_notation::digest::Digest;

use crate::unpack::tests::readers::{Harness, load_docker_with_config, pull_with_config};
use orc_hostile::builder::tar_builder;
use orc_registry::oci::config::MAX_CONFIG_BYTES;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expected {
    Accepted,
    Rejected,
}

fn configs(diff_id: &Digest) -> Vec<(String, Expected)> {
    let architecture = orc_registry::oci::platform::Platform::host().architecture;
    let rootfs = format!(r#""rootfs":{{"type":"layers","diff_ids":["{diff_id}"]}}"#);
    let with =
        |more: &str| format!(r#"{{"os":"linux","architecture":"{architecture}",{rootfs}{more}}}"#);
    let rootfs_of =
        |text: &str| format!(r#"{{"os":"linux","architecture":"{architecture}","rootfs":{text}}}"#);
    let many = |item: &str| vec![item; 100_000].join(",");
    let nested = |depth: usize| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
    let mut all = Vec::new();
    for accepted in [
        "",
        r#","history":null"#,
        r#","history":[]"#,
        r#","history":[{}]"#,
        r#","history":[{"empty_layer":null,"created":null}]"#,
        r#","config":null"#,
        r#","config":{}"#,
        r#","config":{"Env":null,"Cmd":null,"Labels":null,"Volumes":null,"Healthcheck":null}"#,
        r#","created":"0001-01-01T00:00:00Z""#,
        r#","created":"when it was made""#,
        r#","unknown":{"a":[1,2,3]}"#,
    ] {
        all.push((with(accepted), Expected::Accepted));
    }
    // Unknown fields are skipped without recursion.
    all.push((
        with(&format!(r#","unknown":{}"#, nested(100_000))),
        Expected::Accepted,
    ));
    for rejected in [
        r#","config":"run""#.to_owned(),
        r#","config":{"Env":"A=b"}"#.into(),
        r#","config":{"Env":[1]}"#.into(),
        r#","config":{"Cmd":{"a":1}}"#.into(),
        r#","config":{"Cmd":["a\u0000b"]}"#.into(),
        r#","config":{"User":1000}"#.into(),
        r#","config":{"Labels":["a=b"]}"#.into(),
        r#","history":{}"#.into(),
        r#","history":"long""#.into(),
        r#","history":[1]"#.into(),
        format!(r#","history":[{}]"#, many("{}")),
        format!(r#","config":{{"Cmd":[{}]}}"#, many(r#""word","word""#)),
        format!(r#","config":{{"Env":{}}}"#, nested(1_000)),
        format!(r#","author":"{}""#, "x".repeat(MAX_CONFIG_BYTES as usize)),
    ] {
        all.push((with(&rejected), Expected::Rejected));
    }
    for rootfs in [
        "null".to_owned(),
        "[]".into(),
        r#""layers""#.into(),
        "{}".into(),
        r#"{"type":"layers"}"#.into(),
        r#"{"type":"layers","diff_ids":null}"#.into(),
        r#"{"type":"layers","diff_ids":[]}"#.into(),
        r#"{"type":"layers","diff_ids":{}}"#.into(),
        r#"{"type":"layers","diff_ids":[null]}"#.into(),
        r#"{"type":"layers","diff_ids":["sha256:../../x"]}"#.into(),
        format!(
            r#"{{"type":"layers","diff_ids":["{}"]}}"#,
            Digest::of(b"another")
        ),
        format!(r#"{{"type":"layers","diff_ids":["{diff_id}","{diff_id}"]}}"#),
        format!(r#"{{"type":"layers+windows","diff_ids":["{diff_id}"]}}"#),
        format!(r#"{{"diff_ids":[{}]}}"#, many(&format!("\"{diff_id}\""))),
    ] {
        all.push((rootfs_of(&rootfs), Expected::Rejected));
    }
    for text in [
        "",
        "{}",
        "null",
        "[]",
        "1",
        "\"x\"",
        "{",
        "\u{feff}{}",
        "\0",
    ] {
        all.push((text.into(), Expected::Rejected));
    }
    all
}

type Reader = fn(&Harness, &[u8], &[Vec<u8>]) -> Result<Vec<std::path::PathBuf>>;

#[test]
fn malformed_configs_fail_with_one_line_errors() {
    let harness = Harness::new();
    let layer = tar_builder().file("f", b"x").finish();
    let readers: [(&str, Reader); 2] = [
        ("pull", pull_with_config),
        ("load", load_docker_with_config),
    ];
    for (config, expected) in configs(&Digest::of(&layer)) {
        for (name, feed) in readers {
            let outcome = feed(&harness, config.as_bytes(), std::slice::from_ref(&layer));
            let excerpt = &config[..config.len().min(200)];
            assert_eq!(
                outcome.is_ok(),
                expected == Expected::Accepted,
                "{name}: {excerpt}: {outcome:?}"
            );
            if let Err(error) = outcome {
                let text = error.to_string();
                assert!(
                    !text.contains('\n') && text.len() < 1_000,
                    "{name}: {excerpt}: {text}"
                );
            }
            harness.reset();
        }
    }
    harness.assert_still_works();
}
