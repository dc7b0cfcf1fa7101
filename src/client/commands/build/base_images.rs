//! Lists the images that a build will pull or push, as far as the client can determine them.

use orc_base::fs;
use orc_dockerfile::graph::Source;
use orc_dockerfile::plan::options::PlanOptions;
use orc_dockerfile::plan::planner;
use orc_dockerfile::syntax::ast::Dockerfile;
use orc_host::image::build::{BuildSpec, ContextSource, DockerfileSource};
use orc_notation::flags::build as parse;
use orc_registry::oci::platform::Platform;

const MAX_DOCKERFILE_BYTES: u64 = 1 << 20;

/// The images that the result is built from. `None` if the client cannot read or plan the Dockerfile.
pub fn used(spec: &BuildSpec, architecture: &str) -> Option<Vec<String>> {
    Some([from_dockerfile(spec, architecture)?, from_contexts(spec)].concat())
}

fn from_contexts(spec: &BuildSpec) -> Vec<String> {
    let image = |source: &ContextSource| match source {
        ContextSource::Image(name) => Some(name.clone()),
        _ => None,
    };
    spec.contexts.values().filter_map(image).collect()
}

/// The images of named contexts and of cache imports and exports.
pub(crate) fn from_options(spec: &BuildSpec) -> Vec<String> {
    let mut names = from_contexts(spec);
    for cache in spec.cache_from.iter().chain(&spec.cache_to) {
        match parse::parse_fields(cache) {
            Ok(fields) if cache.contains('=') => {
                let refs = fields.into_iter().filter(|(key, _)| key == "ref");
                names.extend(refs.map(|(_, name)| name));
            }
            _ => names.push(cache.clone()),
        }
    }
    names
}

/// The images that the build planner would need on a daemon of this architecture. `None` if the client cannot
/// read the Dockerfile, as with an archive or a remote context.
pub(crate) fn from_dockerfile(spec: &BuildSpec, architecture: &str) -> Option<Vec<String>> {
    let bytes = match (&spec.dockerfile, &spec.context) {
        (DockerfileSource::Text { text, .. }, _) => text.clone().into_bytes(),
        (DockerfileSource::Path(file), ContextSource::Directory { path, .. }) => {
            // Opening a FIFO would block.
            let file = Some(path.join(file)).filter(|file| file.is_file())?;
            fs::read_limited(&file, MAX_DOCKERFILE_BYTES).ok()?
        }
        _ => return None,
    };
    let dockerfile = Dockerfile::parse("Dockerfile", &bytes).ok()?;
    let mut images = Vec::new();
    for platform in spec.platform.as_deref().unwrap_or_default().split(',') {
        let options = plan_options(spec, architecture, platform);
        let sources = planner::required_sources(&dockerfile, &options, &Default::default()).ok()?;
        images.extend(sources.into_keys().filter_map(|source| match source {
            Source::Image { reference, .. } => Some(reference),
            Source::Context(_) => None,
        }));
    }
    Some(images)
}

pub(super) fn plan_options(spec: &BuildSpec, architecture: &str, platform: &str) -> PlanOptions {
    PlanOptions {
        target: spec.target.clone(),
        all_stages: spec.check && spec.target.is_none(),
        args: spec.args.clone(),
        platform: crate::image::parse_platform(platform, architecture).ok(),
        contexts: spec.contexts.keys().cloned().collect(),
        ..PlanOptions::new(Platform::new("linux", architecture, ""))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_images_in_args_copies_mounts_and_caches() {
        let text = "ARG HOST=unused.example\nFROM ${HOST}/base\nCOPY --from=b.example/tool /x /\n\
                    RUN --mount=from=c.example/data,target=/d true\n";
        let spec = BuildSpec {
            dockerfile: DockerfileSource::Text {
                name: "Dockerfile".into(),
                text: text.into(),
                ignore: None,
            },
            args: [("HOST".into(), "a.example".into())].into(),
            cache_from: vec!["d.example/cache".into()],
            cache_to: vec!["type=registry,ref=e.example/cache".into()],
            ..BuildSpec::default()
        };
        let found = from_dockerfile(&spec, "x86_64").unwrap();
        assert_eq!(
            found,
            ["a.example/base", "b.example/tool", "c.example/data"]
        );
        assert_eq!(from_options(&spec), ["d.example/cache", "e.example/cache"]);
    }

    #[test]
    fn plans_for_the_daemon_and_for_each_platform() {
        let mut spec = BuildSpec {
            dockerfile: DockerfileSource::Text {
                name: "Dockerfile".into(),
                text: "FROM ${BUILDARCH}.example/${TARGETARCH}\n".into(),
                ignore: None,
            },
            ..BuildSpec::default()
        };
        let found = |spec: &BuildSpec| from_dockerfile(spec, "s390x").unwrap();
        assert_eq!(found(&spec), ["s390x.example/s390x"]);
        spec.platform = Some("linux,linux/arm64".into());
        assert_eq!(found(&spec), ["s390x.example/s390x", "s390x.example/arm64"]);
    }
}
