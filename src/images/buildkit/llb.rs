//! The two LLB graphs that orc understands. Both consist of a single source operation.
//!
//! One is orc's own handle for a result, which `bake` passes to the targets that use it as a context.
//! The other is a download, with which buildx reads a Dockerfile from a URL.

use std::collections::BTreeMap;

use orc_base::{Error, Result};
use orc_host::image::build::{BuildSpec, DockerfileSource};
use orc_notation::digest::Digest;
use prost::Message;

use crate::proto::control::{Definition, OpMetadata};
use crate::proto::gateway::{Input, Op, SourceOp};

const RESULT_SCHEME: &str = "orc-result://";

/// The graph that refers to the result with this digest.
pub(crate) fn result_definition(digest: &str) -> Definition {
    let source = Op {
        inputs: Vec::new(),
        source: Some(SourceOp {
            identifier: format!("{RESULT_SCHEME}{digest}"),
            attrs: BTreeMap::new(),
        }),
    }
    .encode_to_vec();
    let id = Digest::of(&source).to_string();
    let terminal = Op {
        inputs: vec![Input { digest: id.clone() }],
        source: None,
    };
    // Clients reject an operation without metadata.
    let description = BTreeMap::from([("llb.customname".into(), digest.into())]);
    Definition {
        def: vec![source, terminal.encode_to_vec()],
        metadata: BTreeMap::from([(id, OpMetadata { description })]),
    }
}

/// The inverse of [`result_definition`].
pub(crate) fn result_digest(definition: &Definition) -> Result<String> {
    let identifier = source(definition)?.identifier;
    let digest = identifier.strip_prefix(RESULT_SCHEME);
    Ok(Digest::parse(digest.ok_or_else(unsupported)?)?.to_string())
}

/// The build that is equivalent to a download.
pub(crate) fn download_spec(definition: &Definition) -> Result<BuildSpec> {
    let mut source = source(definition)?;
    let name = source.attrs.remove("http.filename");
    let name = name.filter(|_| source.attrs.is_empty() && source.identifier.starts_with("http"));
    Ok(BuildSpec {
        dockerfile: DockerfileSource::Text {
            name: "download".into(),
            text: "FROM scratch\nARG URL NAME\nADD $URL /$NAME\n".into(),
            ignore: None,
        },
        args: BTreeMap::from([
            ("NAME".into(), name.ok_or_else(unsupported)?),
            ("URL".into(), source.identifier),
        ]),
        cache_only: true,
        ..BuildSpec::default()
    })
}

fn source(definition: &Definition) -> Result<SourceOp> {
    let [source, _terminal] = definition.def.as_slice() else {
        return Err(unsupported());
    };
    let source = Op::decode(source.as_slice()).ok().and_then(|op| op.source);
    source.ok_or_else(unsupported)
}

pub(crate) fn unsupported() -> Error {
    Error::unsupported("LLB definitions are not supported: orc builds only Dockerfiles")
}
