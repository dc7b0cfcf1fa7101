//! Opens build contexts: directories, archives, URLs, Git repositories and images.
//!
//! Anything other than a local directory is fetched into the build's work directory and removed with it.

use std::io::Read;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_dockerfile::MAX_DOCKERFILE_BYTES;
use rustix::fs::OFlags;

use orc_archive::compression::MAGIC_BYTES;
use orc_archive::pipe::{self, blocking};
use orc_base::{Context, Error, Kind, Result};
use orc_host::image::build::ContextSource;
use orc_host::progress::Silent;
use orc_image::unpack::build_input;
use orc_linux::root::Root;
use orc_registry::fetch;

use crate::executor::shared::BuildState;
use crate::source::git;
use crate::source::session;
use orc_dockerfile::syntax::ignore::MAX_BYTES as MAX_IGNORE_BYTES;

/// Number of leading bytes used to detect whether a download is an archive.
const SNIFF_BYTES: usize = 512;

/// The context archive streamed with a request.
pub type ContextArchive = Box<dyn tokio::io::AsyncRead + Send + Unpin>;

#[derive(Debug)]
pub(crate) enum OpenedContext {
    Directory(Root),
    /// A bare Dockerfile without other files.
    Dockerfile(Vec<u8>),
    /// An image reference.
    Image(String),
    /// An image in an OCI layout directory.
    Layout {
        path: PathBuf,
        /// `:tag`, `@digest` or empty.
        version: String,
    },
}

/// Whether a context is a directory of the client. Only that is filtered by its ignore file.
pub(crate) fn is_client_directory(source: &ContextSource) -> bool {
    matches!(
        source,
        ContextSource::Directory { .. } | ContextSource::Session(_)
    )
}

pub(crate) async fn open(
    shared: &Arc<BuildState>,
    source: &ContextSource,
    archive: Option<ContextArchive>,
) -> Result<OpenedContext> {
    match source {
        ContextSource::Empty => Ok(OpenedContext::Directory(Root::open(&shared.empty_dir)?)),
        ContextSource::Directory { path, identity } => {
            let (path, identity) = (path.clone(), *identity);
            blocking(move || open_directory(&path, identity).map(OpenedContext::Directory)).await
        }
        ContextSource::Archive => {
            let archive = archive
                .ok_or_else(|| Error::invalid("the request has no build context archive"))?;
            let opened = receive_archive(shared, archive).await;
            opened.context(|| "read the build context archive")
        }
        // The other files are transferred once the plan shows which are needed.
        ContextSource::Session(name) => {
            let root = session::fetch_files(shared, name, &[".dockerignore"]).await?;
            Ok(OpenedContext::Directory(root))
        }
        ContextSource::Remote(url) if orc_notation::git::is_git_context(url) => {
            let keep = shared
                .request
                .spec
                .args
                .get("BUILDKIT_CONTEXT_KEEP_GIT_DIR");
            let keep = keep.is_some_and(|keep| keep == "1" || keep.eq_ignore_ascii_case("true"));
            let tree = git::check_out(shared, url, None, keep).await;
            let tree =
                tree.context(|| format!("fetch build context {}", fetch::redact_url(url)))?;
            Ok(OpenedContext::Directory(Root::open(&tree)?))
        }
        ContextSource::Remote(url) => {
            let opened = download(shared, url).await;
            opened.context(|| format!("download build context {}", fetch::redact_url(url)))
        }
        ContextSource::Image(name) => Ok(OpenedContext::Image(name.clone())),
        ContextSource::Layout { path, version } => Ok(OpenedContext::Layout {
            path: path.clone(),
            version: version.clone(),
        }),
    }
}

fn open_directory(path: &Path, identity: Option<(u64, u64)>) -> Result<Root> {
    let open = || -> Result<Root> {
        if !path.is_absolute() {
            return Err(Error::invalid("not an absolute path"));
        }
        let root = Root::open(path)?;
        let stat = rustix::fs::fstat(&root)?;
        if identity.is_some_and(|identity| identity != (stat.st_dev, stat.st_ino)) {
            return Err(Error::conflict(
                "the daemon sees a different directory at this path than the client; send the context with `tar c . | orc build -`",
            ));
        }
        Ok(root)
    };
    open().context(|| format!("open build context {}", path.display()))
}

async fn receive_archive(
    shared: &Arc<BuildState>,
    archive: ContextArchive,
) -> Result<OpenedContext> {
    let shared = shared.clone();
    let unpack = move |tar: pipe::PipeReader, _| unpack(&shared, tar);
    pipe::feed(archive, &Silent, unpack).await
}

fn unpack(shared: &BuildState, mut source: impl Read + Send) -> Result<OpenedContext> {
    let mut head = vec![0; MAGIC_BYTES];
    let count = orc_archive::stream::read_full(&mut source, &mut head)
        .map_err(orc_archive::stream::from_io_error)?;
    head.truncate(count);
    if head.is_empty() {
        return Err(Error::invalid("the input is empty"));
    }
    let directory = shared.work_dir.create_subdir("context")?;
    let directory_fd = std::fs::File::open(&directory)?;
    let source = std::io::Cursor::new(head).chain(source);
    build_input::unpack(
        source,
        directory_fd.as_fd(),
        None,
        shared.layers().limits,
        &|| shared.cancel.check(),
    )?;
    Ok(OpenedContext::Directory(Root::open(&directory)?))
}

/// Downloads a remote context, which is either an archive or a Dockerfile.
async fn download(shared: &Arc<BuildState>, url: &str) -> Result<OpenedContext> {
    let mut response = fetch::open(&shared.http, fetch::parse(url)?).await?;
    let mut head = Vec::new();
    while head.len() < SNIFF_BYTES {
        match fetch::next_chunk(&mut response).await? {
            Some(chunk) => head.extend_from_slice(&chunk),
            None => break,
        }
    }
    if !build_input::has_archive_magic(&head) {
        while let Some(chunk) = fetch::next_chunk(&mut response).await? {
            head.extend_from_slice(&chunk);
            if head.len() as u64 > MAX_DOCKERFILE_BYTES {
                return Err(Error::exhausted(format!(
                    "not an archive, and too large for a Dockerfile (limit {MAX_DOCKERFILE_BYTES} bytes)"
                )));
            }
        }
        return Ok(OpenedContext::Dockerfile(head));
    }
    let rest = futures_util::stream::try_unfold(response, |mut response| async move {
        let chunk = fetch::next_chunk(&mut response)
            .await
            .map_err(std::io::Error::other)?;
        Ok::<_, std::io::Error>(chunk.map(|chunk| (chunk, response)))
    });
    let rest = tokio_util::io::StreamReader::new(Box::pin(rest));
    let head = std::io::Cursor::new(head);
    receive_archive(shared, Box::new(tokio::io::AsyncReadExt::chain(head, rest))).await
}

/// Reads the Dockerfile at `path`. Symlinks are resolved inside the context.
pub fn read_dockerfile(root: &Root, path: &str) -> Result<Vec<u8>> {
    let map_error = |error: Error| match error.kind() {
        Kind::NotFound => Error::not_found(format!(
            "failed to read dockerfile: open {path}: no such file or directory{}",
            dockerfile_hint(root, path)
        )),
        _ => error.within(format!("read {path}")),
    };
    read(root, path, MAX_DOCKERFILE_BYTES).map_err(map_error)
}

/// Returns the contents of the first of `names` that exists.
pub fn read_ignore_file(root: &Root, names: &[String]) -> Result<Option<String>> {
    for name in names {
        match read(root, name, MAX_IGNORE_BYTES as u64) {
            Ok(bytes) => return orc_base::text::decode(name, &bytes).map(Some),
            Err(error) if error.kind() == Kind::NotFound => {}
            Err(error) => return Err(error.within(format!("read {name}"))),
        }
    }
    Ok(None)
}

/// Whether `.dockerignore` is UTF-16, in which Docker's client matches nothing.
pub fn has_utf16_ignore_file(root: &Root) -> bool {
    read(root, ".dockerignore", MAX_IGNORE_BYTES as u64).is_ok_and(|bytes| bytes.contains(&0))
}

fn read(root: &Root, path: &str, limit: u64) -> Result<Vec<u8>> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK;
    let file = root.open_at(path, flags, rustix::fs::Mode::empty())?;
    let stat = rustix::fs::fstat(&file)?;
    match rustix::fs::FileType::from_raw_mode(stat.st_mode) {
        rustix::fs::FileType::RegularFile => {}
        rustix::fs::FileType::Directory => return Err(Error::invalid("is a directory")),
        _ => return Err(Error::invalid("not a regular file")),
    }
    let mut bytes = Vec::new();
    let file = std::fs::File::from(file);
    file.take(limit + 1).read_to_end(&mut bytes)?;
    match bytes.len() as u64 > limit {
        true => Err(Error::exhausted(format!("file exceeds {limit} bytes"))),
        false => Ok(bytes),
    }
}

/// Lists similarly named files next to a missing Dockerfile, for the error message.
fn dockerfile_hint(root: &Root, path: &str) -> String {
    let parent = Path::new(path).parent().unwrap_or(Path::new(""));
    let flags = OFlags::RDONLY | OFlags::DIRECTORY;
    let Ok(directory) = root.open_at(parent, flags, rustix::fs::Mode::empty()) else {
        return String::new();
    };
    let Ok(entries) = rustix::fs::Dir::read_from(&directory) else {
        return String::new();
    };
    let names = entries.take(10_000).filter_map(|entry| {
        let name = entry.ok()?.file_name().to_str().ok()?.to_owned();
        let lower = name.to_lowercase();
        let is_candidate = lower.contains("dockerfile") || lower.contains("containerfile");
        (is_candidate && !lower.ends_with("ignore")).then_some(name)
    });
    let mut names: Vec<_> = names.collect();
    names.sort();
    names.truncate(5);
    match names.is_empty() {
        true => String::new(),
        false => format!(" (found {})", names.join(", ")),
    }
}
