//! Opens the main context of a build, and reads the Dockerfile and the ignore file that applies to it.

use std::sync::Arc;

use orc_base::{Context, Error, Result, error};
use orc_host::image::build::{BuildEvent, DockerfileSource};
use orc_linux::root::Root;

use crate::executor::shared::BuildState;
use crate::source::contexts::{self, ContextArchive, OpenedContext};
use crate::source::session;
use crate::source::view::View;
use orc_dockerfile::syntax::ast::Dockerfile;
use orc_dockerfile::syntax::ignore::{self, Ignore};
use orc_dockerfile::syntax::{parse, source};

const DEFAULT_NAME: &str = "Dockerfile";

/// The input shared by all platforms of a build.
pub(crate) struct Input {
    pub(crate) dockerfile: Dockerfile,
    pub(crate) ignore: Ignore,
    pub(crate) context: Arc<View>,
}

/// Reads the input, and reports the Dockerfile as an event.
pub(crate) async fn read(
    shared: &Arc<BuildState>,
    archive: Option<ContextArchive>,
) -> Result<Input> {
    let spec = &shared.request.spec;
    let (main, downloaded) = match contexts::open(shared, &spec.context, archive).await? {
        OpenedContext::Directory(root) => (root, None),
        OpenedContext::Dockerfile(text) => (Root::open(&shared.empty_dir)?, Some(text)),
        OpenedContext::Image(_) | OpenedContext::Layout { .. } => {
            return Err(Error::invalid(
                "the main build context must be a directory, an archive or a Git repository; pass an image as a named context",
            ));
        }
    };
    let mut context_path = DEFAULT_NAME;
    let (name, bytes, dockerfile_ignore) = match (&spec.dockerfile, downloaded) {
        (DockerfileSource::Text { name, text, ignore }, _) => {
            (name.as_str(), text.clone().into_bytes(), ignore.clone())
        }
        (DockerfileSource::Session { directory, path }, _) => {
            let [dockerfile_ignore, _] = ignore::file_names(path);
            let files = [path.as_str(), dockerfile_ignore.as_str()];
            let root = session::fetch_files(shared, directory, &files).await?;
            let bytes = contexts::read_dockerfile(&root, path)?;
            let dockerfile_ignore = contexts::read_ignore_file(&root, &[dockerfile_ignore])?;
            (path.as_str(), bytes, dockerfile_ignore)
        }
        (DockerfileSource::Path(_), Some(bytes)) => (DEFAULT_NAME, bytes, None),
        (DockerfileSource::Path(path), None) => {
            if !path.is_empty() {
                context_path = path.as_str();
            }
            (
                context_path,
                contexts::read_dockerfile(&main, context_path)?,
                None,
            )
        }
    };
    let text = orc_base::text::decode(name, &bytes)?;
    if session::is_buildkit(&shared.request) {
        check_frontend(spec.args.get("BUILDKIT_SYNTAX"), &text)?;
    }
    let dockerfile = Dockerfile::parse(name, &bytes)?;
    let is_dockerfile_specific = dockerfile_ignore.is_some();
    let ignore = match dockerfile_ignore {
        Some(text) => Some(text),
        None => contexts::read_ignore_file(&main, &ignore::file_names(context_path))?,
    };
    let ignore = ignore.map(|text| Ignore::parse(&text)).transpose();
    let ignore = ignore.context(|| "read the ignore file")?;
    let mut ignore = ignore.unwrap_or_default();
    let is_classic = !session::is_buildkit(&shared.request);
    let is_unfiltered = contexts::is_client_directory(&spec.context)
        || is_classic && contexts::has_utf16_ignore_file(&main);
    if !is_unfiltered {
        // An archive or a repository is taken whole. A classic client has applied the rules, except to these files.
        let files = [context_path, ".dockerignore"];
        ignore = ignore.restricted_to(if is_classic { &files } else { &[] })?;
    }
    session::remove_excluded(shared, &spec.context, &ignore, is_dockerfile_specific).await?;
    let (name, text) = (name.to_owned(), source::hide_logins(&text));
    shared.events.report(BuildEvent::Dockerfile { name, text });
    Ok(Input {
        dockerfile,
        context: Arc::new(View::for_context(main, Some(ignore.clone()))),
        ignore,
    })
}

/// A BuildKit client expects the named frontend to run. For other clients it is only a warning.
fn check_frontend(argument: Option<&String>, dockerfile: &str) -> Result<()> {
    let frontend = match argument {
        Some(frontend) => parse::custom_frontend(&format!("# syntax={frontend}\n")),
        None => parse::custom_frontend(dockerfile),
    };
    let Some(frontend) = frontend else {
        return Ok(());
    };
    Err(Error::unsupported(format!(
        "custom frontend `{}` is not supported: orc builds only Dockerfiles (docker/dockerfile)",
        error::excerpt(&frontend)
    )))
}
