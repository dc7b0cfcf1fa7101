//! Conversions for builds: registry credentials, and the event lines of orc's native build API.

use std::collections::BTreeMap;

use base64::Engine as _;
use orc_base::{Error, Kind, Result};
use orc_host::image::Credentials;
use orc_host::image::build::BuildEvent;

use crate::convert::image::{LENIENT_BASE64, credentials_from_wire};
use crate::convert::kind;
use crate::wire::build::{Failure, Line};
use crate::wire::image::Auth;

/// The key that Docker uses for Docker Hub in `X-Registry-Config`.
const DOCKER_HUB: &str = "https://index.docker.io/v1/";

/// Parses the `X-Registry-Config` header into credentials by registry. Errors never include the header's
/// content.
pub(crate) fn parse_registry_config(header: &str) -> Result<BTreeMap<String, Credentials>> {
    let header = header.trim().replace('+', "-").replace('/', "_");
    if header.is_empty() {
        return Ok(BTreeMap::new());
    }
    let invalid = || {
        Error::invalid(
            "invalid `X-Registry-Config` header: expected a base64-encoded JSON object of registry credentials",
        )
    };
    let bytes = LENIENT_BASE64.decode(header).map_err(|_| invalid())?;
    let auths: Option<BTreeMap<String, Auth>> =
        serde_json::from_slice(&bytes).map_err(|_| invalid())?;
    let mut by_registry = BTreeMap::new();
    for (registry, auth) in auths.unwrap_or_default() {
        if let Some(credentials) = credentials_from_wire(auth, "X-Registry-Config")? {
            by_registry.insert(registry_name(&registry).to_owned(), credentials);
        }
    }
    Ok(by_registry)
}

/// The registry host for a key of `config.json`, which may be a URL.
fn registry_name(key: &str) -> &str {
    if key == DOCKER_HUB {
        return "docker.io";
    }
    let bare = ["https://", "http://"]
        .iter()
        .find_map(|scheme| key.strip_prefix(scheme))
        .unwrap_or(key);
    bare.split('/').next().unwrap_or(bare)
}

/// Encodes a build event or error as one line for orc's client.
pub(crate) fn event_to_wire(event: Result<BuildEvent>) -> Line {
    match event {
        Ok(event) => Line::Event(event),
        Err(error) => Line::Failed {
            error: Failure {
                kind: kind::name(error.kind()).into(),
                message: error.to_string(),
            },
        },
    }
}

pub(crate) fn event_from_wire(line: Line) -> Result<BuildEvent> {
    match line {
        Line::Event(event) => Ok(event),
        Line::Failed { error } => Err(Error::new(
            kind::from_wire(Some(error.kind.as_str()), 500),
            error.message,
        )),
    }
}

/// Whether a build error has a kind that a caller of the classic build API can act on.
pub(crate) fn is_client_error(error: &Error) -> bool {
    matches!(
        error.kind(),
        Kind::Invalid | Kind::Unsupported | Kind::Denied | Kind::NotFound
    )
}

#[cfg(test)]
mod tests {
    use orc_host::image::build::{BuildStep, StepState};
    use orc_host::stream::Output;

    use super::*;

    #[test]
    fn parses_credentials_by_registry() {
        let text = r#"{"https://index.docker.io/v1/":{"username":"me","password":"secret"},
            "http://localhost:5000/v2/":{"auth":"bWU6c2VjcmV0"},"empty.example":{}}"#;
        let header = base64::engine::general_purpose::URL_SAFE.encode(text);
        let by_registry = parse_registry_config(&header).unwrap();
        assert_eq!(
            by_registry.keys().collect::<Vec<_>>(),
            ["docker.io", "localhost:5000"]
        );
        assert!(
            by_registry
                .values()
                .all(|credentials| credentials.password == "secret")
        );
        let error = super::parse_registry_config("c2VjcmV0")
            .unwrap_err()
            .to_string();
        assert!(
            !error.contains("secret") && !error.contains("c2Vj"),
            "{error}"
        );
        assert!(super::parse_registry_config("").unwrap().is_empty());
    }

    #[test]
    fn events_round_trip() {
        let events = [
            BuildEvent::Planned(vec![BuildStep {
                stage: "web".into(),
                position: Some((1, 2)),
                text: "RUN make".into(),
                line: 3,
            }]),
            BuildEvent::Step {
                step: 0,
                state: StepState::Failed {
                    reason: "exit code: 7".into(),
                    exit_code: Some(7),
                    command: Vec::new(),
                },
                time: orc_base::Time::from_secs(5),
            },
            BuildEvent::Output {
                step: 0,
                output: Output::Stderr,
                bytes: b"text\n".to_vec(),
            },
            BuildEvent::Output {
                step: 0,
                output: Output::Stdout,
                bytes: vec![0xff, 0, 10],
            },
            BuildEvent::Built {
                image: "sha256:00".into(),
            },
        ];
        for sent in events {
            let text = serde_json::to_string(&event_to_wire(Ok(sent.clone()))).unwrap();
            assert!(!text.contains('\n'));
            let decoded = event_from_wire(serde_json::from_str(&text).unwrap()).unwrap();
            assert_eq!(decoded, sent, "{text}");
        }
        let error = Error::new(Kind::Exhausted, "disk full").within("build x");
        let text = serde_json::to_string(&event_to_wire(Err(error.clone()))).unwrap();
        let decoded = event_from_wire(serde_json::from_str(&text).unwrap()).unwrap_err();
        assert_eq!(
            (decoded.kind(), decoded.to_string()),
            (error.kind(), error.to_string())
        );
    }
}
