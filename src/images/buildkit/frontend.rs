//! Converts the options of BuildKit's Dockerfile frontend to a [`BuildSpec`].

use std::collections::BTreeMap;

use orc_base::error::excerpt;
use orc_base::{Error, Result};
use orc_host::image::build::{BuildSpec, ContextSource, DockerfileSource};
use orc_notation::flags::{limits, network};

use crate::llb;
use crate::proto::gateway::SolveRequest;

/// URLs with this origin refer to an upload through the session.
const SESSION_ORIGIN: &str = "http://buildkit-session";

/// The parsed frontend options.
#[derive(Default)]
pub(crate) struct Options {
    pub(crate) spec: BuildSpec,
    /// The path under which the session offers the context as an archive.
    pub(crate) upload: Option<String>,
    /// Maps a directory name to its session, if that is not the build's own.
    pub(crate) directory_sessions: BTreeMap<String, String>,
}

struct Attributes<'a>(&'a BTreeMap<String, String>);

impl<'a> Attributes<'a> {
    /// Treats an empty value as absent.
    fn get(&self, key: &str) -> Option<&'a str> {
        let value = self.0.get(key).map(String::as_str);
        value.filter(|value| !value.is_empty())
    }

    fn list(&self, key: &str) -> Vec<&'a str> {
        let items = self.get(key).into_iter();
        items.flat_map(|list| list.split(',')).collect()
    }

    fn with_prefix(&self, prefix: &str) -> BTreeMap<String, String> {
        let all = self.0.iter();
        all.filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone())))
            .collect()
    }
}

pub(crate) fn options(request: &SolveRequest) -> Result<Options> {
    if let Some(definition) = request
        .definition
        .as_ref()
        .filter(|definition| !definition.def.is_empty())
    {
        return Ok(Options {
            spec: llb::download_spec(definition)?,
            ..Options::default()
        });
    }
    let attributes = Attributes(&request.frontend_opt);
    reject_unsupported(request, &attributes)?;
    let remote = attributes.get("context");
    let upload = remote.and_then(|url| url.strip_prefix(SESSION_ORIGIN));
    let path = attributes
        .get("filename")
        .unwrap_or("Dockerfile")
        .to_owned();
    let mut contexts = BTreeMap::new();
    for (name, value) in attributes.with_prefix("context:") {
        let source = named_context(&value, request);
        let source = source.map_err(|error| error.within(format!("build context `{name}`")))?;
        contexts.insert(name, source);
    }
    let strings = |key: &str| {
        attributes
            .list(key)
            .into_iter()
            .map(String::from)
            .collect::<Vec<_>>()
    };
    let shm_bytes = attributes.get("shm-size").map(|text| {
        let invalid = |_| Error::invalid(format!("invalid shm-size `{}`", excerpt(text)));
        text.parse::<u64>().map_err(invalid)
    });
    let (hosts, ulimits) = (attributes.list("add-hosts"), attributes.list("ulimit"));
    let spec = BuildSpec {
        context: match (remote, upload) {
            (None, _) => ContextSource::Session("context".into()),
            (_, Some(_)) => ContextSource::Archive,
            (Some(url), None) => ContextSource::Remote(url.into()),
        },
        contexts,
        dockerfile: match (remote, attributes.get("dockerfilekey")) {
            (Some(_), None) => DockerfileSource::Path(path),
            (_, key) => DockerfileSource::Session {
                directory: key.unwrap_or("dockerfile").into(),
                path,
            },
        },
        target: attributes.get("target").map(String::from),
        args: attributes.with_prefix("build-arg:"),
        labels: attributes.with_prefix("label:"),
        platform: attributes.get("platform").map(String::from),
        pull: attributes.get("image-resolve-mode") == Some("pull"),
        // The value lists stages; an empty value means all stages.
        no_cache: attributes.0.get("no-cache").is_some_and(String::is_empty),
        no_cache_filter: strings("no-cache"),
        cache_from: strings("cache-from"),
        network: attributes
            .get("force-network-mode")
            .filter(|mode| *mode != "sandbox")
            .map(String::from),
        extra_hosts: hosts
            .into_iter()
            .map(network::add_host)
            .collect::<Result<_>>()?,
        shm_bytes: shm_bytes.transpose()?.filter(|bytes| *bytes > 0),
        ulimits: ulimits
            .into_iter()
            .map(limits::ulimit)
            .collect::<Result<_>>()?,
        check: attributes.get("requestid").is_some(),
        ..BuildSpec::default()
    };
    Ok(Options {
        spec,
        upload: upload.map(String::from),
        directory_sessions: attributes.with_prefix("local-sessionid:"),
    })
}

fn reject_unsupported(request: &SolveRequest, attributes: &Attributes<'_>) -> Result<()> {
    let reject = |message: String| Err(Error::unsupported(message));
    // buildx selects the gateway for this argument, whose value the builder checks.
    let syntax = attributes.get("build-arg:BUILDKIT_SYNTAX").is_some();
    match request.frontend.as_str() {
        "dockerfile.v0" => {}
        "gateway.v0" if syntax => {}
        other => {
            let name = excerpt(attributes.get("source").unwrap_or(other));
            return reject(format!(
                "frontend `{name}` is not supported: orc builds only Dockerfiles"
            ));
        }
    }
    if let Some(call) = attributes
        .get("requestid")
        .filter(|id| *id != "frontend.lint")
    {
        let call = excerpt(call.trim_start_matches("frontend."));
        return reject(format!(
            "`--call {call}` is not supported: use build or check"
        ));
    }
    if attributes.get("cgroup-parent").is_some() {
        return reject("`--cgroup-parent` is not supported: orc manages the build cgroups".into());
    }
    if attributes
        .get("frontend.caps")
        .is_some_and(|caps| caps.contains("gitquerystring"))
    {
        return reject("Git URLs with a query are not supported: use URL#REF:DIRECTORY".into());
    }
    if let Some(key) = ["contextkey", "contextsubdir"]
        .iter()
        .find(|key| attributes.get(key).is_some())
    {
        return reject(format!("the frontend option `{key}` is not supported"));
    }
    if request.frontend_inputs.contains_key("context") {
        return Err(llb::unsupported());
    }
    Ok(())
}

fn named_context(value: &str, request: &SolveRequest) -> Result<ContextSource> {
    match value.split_once(':') {
        Some(("local", name)) => Ok(ContextSource::Session(name.into())),
        Some(("docker-image", "//scratch")) => Ok(ContextSource::Empty),
        Some(("docker-image", image)) => {
            Ok(ContextSource::Image(image.trim_start_matches('/').into()))
        }
        Some(("input", key)) => {
            let input = request.frontend_inputs.get(key);
            let input = input.ok_or_else(|| Error::invalid("the request lacks its input"))?;
            llb::result_digest(input).map(ContextSource::Image)
        }
        Some(("oci-layout", _)) => Err(Error::unsupported(
            "OCI layouts are not supported through buildx: use `orc build`, or load the image first",
        )),
        _ => Ok(ContextSource::Remote(value.into())),
    }
}
