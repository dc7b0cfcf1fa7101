//! Helpers for golden tests: load the cases, fake the base images and compare the output.

use std::path::{Path, PathBuf};

use orc_base::Result;
use orc_host::image::History;
use orc_registry::oci::config::ConfigFile;
use orc_registry::oci::platform::Platform;

use crate::graph::{Bases, Network, Plan, Source};
use crate::plan::options::PlanOptions;
use crate::plan::planner;
use crate::syntax::ast::Dockerfile;
use crate::syntax::ignore::Ignore;

/// The directory `name` in `testdata`.
pub(super) fn directory(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("testdata")
        .join(name)
}

/// The sorted paths of the files in directory `name` that have the given extension.
pub(super) fn cases(name: &str, suffix: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory(name)).unwrap();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| {
        path.extension()
            .is_some_and(|extension| extension == suffix)
    });
    paths.sort();
    paths
}

/// Whether to rewrite the golden files.
pub(super) fn bless() -> bool {
    std::env::var_os("BLESS").is_some()
}

/// Asserts that `text` equals the golden file at `path`.
pub(super) fn check(path: &Path, text: &str) {
    if bless() {
        std::fs::write(path, text).unwrap();
    }
    let golden = std::fs::read_to_string(path).unwrap_or_default();
    let mut lines = golden.lines().zip(text.lines()).enumerate();
    if let Some((number, (expected, got))) = lines.find(|(_, (expected, got))| expected != got) {
        panic!(
            "{} line {}:\n  wanted {expected}\n  got    {got}\nall:\n{text}",
            path.display(),
            number + 1
        );
    }
    assert_eq!(golden, text, "{}", path.display());
}

/// Parses options, one per line, such as `arg A=1` or `target x`.
pub(super) fn options(text: &str) -> PlanOptions {
    let mut options = PlanOptions::new(Platform::new("linux", "amd64", ""));
    for line in text.lines().filter(|line| !line.is_empty()) {
        let (word, rest) = line.split_once(' ').unwrap();
        let pair = || {
            let (name, value) = rest.split_once('=').unwrap();
            (name.to_owned(), value.to_owned())
        };
        match word {
            "arg" => options.args.extend([pair()]),
            "label" => options.labels.extend([pair()]),
            "all" => options.all_stages = true,
            "target" => options.target = Some(rest.into()),
            "platform" => options.platform = Some(rest.parse().unwrap()),
            "context" => options.contexts.extend([rest.to_owned()]),
            "allow" if rest == "host" => options.allow_host_network = true,
            "allow" => options.allow_insecure = true,
            "network" if rest == "none" => options.network = Network::None,
            "network" => options.network = Network::Host,
            "ignore" => options.ignore = Ignore::parse(&rest.replace(' ', "\n")).unwrap(),
            other => panic!("unknown option {other}"),
        }
    }
    options
}

/// The config of a base image: from `testdata/bases` if it is there, otherwise a minimal one.
fn base(source: &Source) -> Option<ConfigFile> {
    let (name, platform) = match source {
        Source::Context(None) => return None,
        Source::Context(Some(name)) => (name.as_str(), Platform::new("linux", "amd64", "")),
        Source::Image {
            reference,
            platform,
        } => (reference.as_str(), platform.clone()),
    };
    let short = name
        .split([':', '@'])
        .next()
        .unwrap_or_default()
        .rsplit('/')
        .next()
        .unwrap();
    let path = directory("bases").join(format!("{short}.json"));
    if let Ok(bytes) = std::fs::read(path) {
        return Some(ConfigFile::parse(&bytes).unwrap());
    }
    if matches!(source, Source::Context(_)) {
        return None;
    }
    let mut file = ConfigFile {
        os: platform.os,
        architecture: platform.architecture,
        variant: platform.variant,
        ..ConfigFile::default()
    };
    file.config.env = vec!["PATH=/bin".into()];
    file.config.command = Some(vec!["/bin/sh".into()]);
    file.history = vec![History {
        created_by: format!("base {short}"),
        ..History::default()
    }];
    Some(file)
}

/// Resolves base configs until nothing new is needed, then plans. Returns a listing of the required sources,
/// and the plan.
pub(super) fn plan(text: &str, options: &PlanOptions) -> Result<(String, Plan)> {
    let dockerfile = Dockerfile::parse("Dockerfile", text.as_bytes())?;
    let mut bases = Bases::new();
    for _ in 0..10 {
        let required = planner::required_sources(&dockerfile, options, &bases)?;
        let needs = required
            .iter()
            .filter(|(_, requirement)| requirement.needs_config);
        let known = bases.len();
        bases.extend(needs.filter_map(|(source, _)| Some((source.clone(), base(source)?))));
        if bases.len() > known {
            continue;
        }
        let mut listing = String::new();
        for (source, requirement) in &required {
            let config = if requirement.needs_config {
                " with its config"
            } else {
                ""
            };
            let name = match source {
                Source::Image {
                    reference,
                    platform,
                } => format!("{reference} for {platform}"),
                Source::Context(None) => "the context".into(),
                Source::Context(Some(name)) => format!("the context {name}"),
            };
            listing.push_str(&format!(
                "wants {name}{config} (line {})\n",
                requirement.line
            ));
        }
        return Ok((listing, planner::plan(&dockerfile, options, &bases)?));
    }
    panic!("the required sources did not converge")
}
