//! Tests for `explain`, which shows the source of each value in a project.

use super::support::{load_with, options};
use crate::load::LoadOptions;
use crate::output::explain::explain;

#[test]
fn shows_source_position_and_variables() {
    let override_file = (
        "over.yaml",
        "services:\n  web:\n    image: ${IMAGE:-busybox}:1\n    ports: ['80:${PORT}']\n",
    );
    let base = "services:\n  web:\n    image: old\n    environment:\n      A: '1'\n      B: 5$$\n    ports: ['443:443']\n";
    let load_options = |no_interpolate| LoadOptions {
        files: vec!["compose.yaml".into(), "over.yaml".into()],
        environment: [("PORT".to_owned(), "8080".to_owned())].into(),
        no_interpolate,
        ..options()
    };
    let load = |no_interpolate| {
        let loaded = load_with(base, &[override_file], &load_options(no_interpolate));
        loaded.unwrap().project
    };
    let text = explain(&load(false), &load(true));
    for expected in [
        "name: \"demo\"  # a default\n",
        "services.web.image: \"busybox:1\"  # over.yaml:3:12: ${IMAGE:-busybox}:1\n",
        "services.web.environment.A: \"1\"  # compose.yaml:5:10\n",
        "services.web.environment.B: \"5$\"  # compose.yaml:6:10\n",
        "services.web.ports[0].target: 443  # compose.yaml:7:13\n",
        "services.web.ports[1].target: 8080  # over.yaml:4:13",
        "networks.default.name: \"demo_default\"  # a default\n",
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
}
