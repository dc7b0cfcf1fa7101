//! Checks out a commit of a remote repository into the cache, with the local `git`.
//!
//! As in docker compose, git runs with the user's own configuration and keys. It resolves the ref, and
//! fetches only that commit unless it is cached. Prompts, hooks, LFS and submodules are disabled, and only
//! the https, http, ssh and git protocols are allowed. The tree's size is checked before checkout, because a
//! small pack can expand to a large tree.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use orc_base::{Context, Error, Kind, Result, units};
use orc_compose::load::files::COMPOSE_FILES;
use orc_compose::load::remote::{Address, Fetched, Repository};
use orc_docker_api::sources::HOST_VARIABLE;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;
use tokio::sync::Notify;

use crate::remote::cache::Cache;

/// The time allowed for one git command.
const GIT_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// How long a server may send nothing.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the size of a running fetch is checked.
const SIZE_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The limit on both the fetched packs and the total size of a commit's files.
pub(crate) const MAX_BYTES: u64 = 1 << 30;
const MAX_FILES: usize = 100_000;
/// How far back on each branch a commit is looked for, if the server does not send it alone.
const SEARCH_DEPTH: &str = "--depth=500";
/// The limit on the output that is read from git.
const MAX_OUTPUT_BYTES: u64 = 32 << 20;
const MAX_ERROR_CHARS: usize = 500;
/// Variables that would point git at another repository, if this process was itself started by git.
pub(crate) const REPOSITORY_VARIABLES: [&str; 7] = [
    "GIT_DIR",
    "GIT_WORK_TREE",
    "GIT_INDEX_FILE",
    "GIT_OBJECT_DIRECTORY",
    "GIT_ALTERNATE_OBJECT_DIRECTORIES",
    "GIT_COMMON_DIR",
    "GIT_NAMESPACE",
];

/// Returns the cached checkout of the commit that `repository` currently resolves to, and fetches it if
/// needed. A cached full commit hash needs no network access.
pub(crate) async fn fetch(cache: &Cache, repository: &Repository) -> Result<Fetched> {
    let shown = Address::Repository(repository.clone()).redacted();
    let fetch = async {
        let (version, root) = fetch_commit(cache, repository).await?;
        let file = compose_file(&root, repository.path.as_deref())?;
        Ok::<_, Error>(Fetched {
            root,
            file,
            version,
        })
    };
    fetch.await.context(|| shown)
}

/// Like [`fetch`], for any repository. Returns the commit and its directory.
pub(crate) async fn fetch_commit(
    cache: &Cache,
    repository: &Repository,
) -> Result<(String, PathBuf)> {
    let resolved = resolve(repository).await?;
    let version = format!("git-{}", resolved.object);
    if let Some(root) = cache.find(&version) {
        return Ok((resolved.object, root));
    }
    let staging = cache.staging_dir()?;
    check_out(staging.path(), repository, &resolved).await?;
    Ok((resolved.object, cache.commit(&staging, &version)?))
}

struct ResolvedRef {
    /// The ref or hash to fetch.
    name: String,
    /// The object ID that it resolves to.
    object: String,
}

/// Queries the remote, unless the reference is a full commit hash.
async fn resolve(repository: &Repository) -> Result<ResolvedRef> {
    let requested = repository.reference.as_deref().unwrap_or("HEAD");
    if is_object_id(requested) {
        return Ok(ResolvedRef {
            name: requested.to_owned(),
            object: requested.to_owned(),
        });
    }
    let peeled = format!("{requested}^{{}}");
    let args = [
        "ls-remote",
        "--exit-code",
        "--",
        &repository.url,
        requested,
        &peeled,
    ];
    let listed = git(Path::new("/"), &args, Some(repository)).await;
    let listed = listed.map_err(|error| match error.kind() {
        Kind::NotFound => Error::not_found(format!(
            "the repository has no branch or tag `{requested}`; to select a commit, use its full hash"
        )),
        _ => error,
    })?;
    choose_ref(&listed, requested)
}

/// Of the refs that end in `requested`, picks the one that git itself would (gitrevisions(7)).
fn choose_ref(listed: &str, requested: &str) -> Result<ResolvedRef> {
    let names = || {
        listed
            .lines()
            .filter_map(|line| line.split_once('\t'))
            .filter(|(object, _)| is_object_id(object))
    };
    let candidates = [
        requested.to_owned(),
        format!("refs/{requested}"),
        format!("refs/tags/{requested}"),
        format!("refs/heads/{requested}"),
    ];
    let found = candidates
        .iter()
        .find_map(|candidate| names().find(|(_, name)| name == candidate));
    match found {
        Some((object, name)) => {
            // An annotated tag is an object of its own, and has a second line for its commit.
            let peeled = names().find(|(_, other)| other.strip_suffix("^{}") == Some(name));
            Ok(ResolvedRef {
                name: name.to_owned(),
                object: peeled.map_or(object, |(commit, _)| commit).to_owned(),
            })
        }
        None => Err(Error::not_found(format!(
            "the repository has no branch or tag `{requested}`"
        ))),
    }
}

/// Whether `text` is a full SHA-1 or SHA-256 hash.
fn is_object_id(text: &str) -> bool {
    let digits = text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    matches!(text.len(), 40 | 64) && digits
}

async fn check_out(tree: &Path, repository: &Repository, resolved: &ResolvedRef) -> Result<()> {
    let format = match resolved.object.len() {
        64 => "--object-format=sha256",
        _ => "--object-format=sha1",
    };
    git(tree, &["init", "--quiet", "--template=", format], None).await?;
    let fetch = async |depth: &str, name: &str| {
        let flags = ["--progress", depth, "--no-tags", "--no-recurse-submodules"];
        let args = [&["fetch"], &flags[..], &["--", &repository.url, name]].concat();
        git(tree, &args, Some(repository)).await
    };
    let verify =
        async |name: &str| git(tree, &["rev-parse", "--verify", "--quiet", name], None).await;
    let object = resolved.object.as_str();
    match fetch("--depth=1", &resolved.name).await {
        // Without protocol version 2, which many SSH servers lack, only the tip of a ref can be requested.
        Err(error) if resolved.name == object && error.kind() != Kind::Timeout => {
            let search = async {
                fetch(SEARCH_DEPTH, "+refs/heads/*:refs/remotes/origin/*").await?;
                verify(&format!("{object}^{{commit}}")).await
            };
            search.await.map_err(|_| error)?;
        }
        fetched => {
            fetched?;
            let fetched = verify("FETCH_HEAD^{}").await?;
            if resolved.name != object && fetched.trim() != object {
                return Err(Error::unavailable(format!(
                    "`{}` moved from {object} to {} during the fetch: try again",
                    resolved.name,
                    fetched.trim()
                )));
            }
        }
    }
    let listing = ["ls-tree", "-r", "-l", "--full-tree", "-z", object];
    check_size(&git(tree, &listing, None).await?)?;
    let args = ["checkout", "--quiet", "--detach", object];
    git(tree, &args, None).await.map(drop)
}

/// Rejects a commit that is too large. `listing` is the output of `git ls-tree -r -l -z`:
/// `mode type object size<TAB>path`.
fn check_size(listing: &str) -> Result<()> {
    let mut bytes = 0_u64;
    let mut files = 0;
    for entry in listing.split('\0').filter(|entry| !entry.is_empty()) {
        let size = entry
            .split('\t')
            .next()
            .and_then(|fields| fields.split(' ').next_back());
        // A submodule has no size.
        bytes = bytes.saturating_add(size.and_then(|size| size.parse().ok()).unwrap_or(0));
        files += 1;
    }
    if bytes > MAX_BYTES || files > MAX_FILES {
        return Err(Error::exhausted(format!(
            "the repository is too large: {files} files, {} (limit: {MAX_FILES} files, {})",
            units::format_bytes_binary(bytes),
            units::format_bytes_binary(MAX_BYTES)
        )));
    }
    Ok(())
}

/// `path` itself if it is a file, or else the Compose file in that directory.
fn compose_file(root: &Path, path: Option<&str>) -> Result<PathBuf> {
    let target = root.join(path.unwrap_or_default());
    if !target.is_dir() {
        return match target.exists() {
            true => Ok(target),
            false => Err(Error::not_found(format!(
                "`{}` not found in the repository",
                path.unwrap_or_default()
            ))),
        };
    }
    let names = COMPOSE_FILES.iter().map(|name| target.join(name));
    names
        .into_iter()
        .find(|file| file.is_file())
        .ok_or_else(|| {
            Error::not_found(format!(
                "no Compose file ({}) found in `{}` of the repository",
                COMPOSE_FILES.join(", "),
                path.unwrap_or("/")
            ))
        })
}

/// Runs git and returns its stdout. A command that talks to a `remote` fails if that stalls, or if the packs in
/// `directory` exceed `MAX_BYTES`.
pub(crate) async fn git(
    directory: &Path,
    args: &[&str],
    remote: Option<&Repository>,
) -> Result<String> {
    let mut command = Command::new("git");
    command
        .args(["-c", "core.hooksPath=/dev/null"])
        .args(["-c", "core.fsmonitor=false"])
        .args(args)
        .current_dir(directory)
        .env("GIT_ALLOW_PROTOCOL", "https:http:ssh:git")
        .env("GIT_LFS_SKIP_SMUDGE", "1")
        .env("GIT_LFS_FORCE_PROGRESS", "1")
        .env("LC_ALL", "C")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    for name in REPOSITORY_VARIABLES {
        command.env_remove(name);
    }
    let set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    if !set("GIT_TERMINAL_PROMPT") {
        command.env("GIT_TERMINAL_PROMPT", "0");
    }
    let is_foreign = |own: String| remote.is_some_and(|remote| remote.host() != own);
    if !set("GIT_SSH") && !set("GIT_SSH_COMMAND")
        || std::env::var(HOST_VARIABLE).is_ok_and(is_foreign)
    {
        command.env(
            "GIT_SSH_COMMAND",
            "ssh -o ControlMaster=no -o BatchMode=yes",
        );
    }
    let mut child = command.spawn().map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => {
            Error::unsupported("`git` not found: install it to fetch repositories")
        }
        _ => Error::from(error).within("start git"),
    })?;
    let (out, err) = (child.stdout.take(), child.stderr.take());
    let progress = Notify::new();
    let stalled = async {
        while tokio::time::timeout(STALL_TIMEOUT, progress.notified())
            .await
            .is_ok()
        {}
    };
    let run = async {
        let (out, err) = tokio::join!(read(out, &progress), read(err, &progress));
        Ok::<_, Error>((out?, err?, child.wait().await?))
    };
    let (out, err, status) = tokio::select! {
        result = run => result?,
        error = wait_for_size_limit(directory), if remote.is_some() => return Err(error),
        () = stalled, if remote.is_some() => {
            return Err(Error::timeout(format!("the Git server has sent nothing for {}s", STALL_TIMEOUT.as_secs())));
        }
        () = tokio::time::sleep(GIT_TIMEOUT) => {
            return Err(Error::timeout(format!("git timed out after {}s", GIT_TIMEOUT.as_secs())));
        }
    };
    if status.success() {
        return Ok(out);
    }
    let is_progress = |line: &&str| {
        line.contains('\r') || line.contains(", done.") || line.starts_with("remote: Total ")
    };
    let lines = Vec::from_iter(err.trim().lines().filter(|line| !is_progress(line)));
    let args: String = lines.join("; ").chars().take(MAX_ERROR_CHARS).collect();
    let kind = match (status.code(), args.is_empty()) {
        // How `ls-remote --exit-code` reports that no ref matches.
        (Some(2), true) => Kind::NotFound,
        _ => Kind::Unavailable,
    };
    Err(Error::new(kind, format!("git: {args}")))
}

async fn read(pipe: Option<impl AsyncRead + Unpin>, progress: &Notify) -> Result<String> {
    let mut bytes = Vec::new();
    if let Some(mut pipe) = pipe {
        while pipe.read_buf(&mut bytes).await? > 0 {
            progress.notify_one();
            if bytes.len() as u64 > MAX_OUTPUT_BYTES {
                return Err(Error::exhausted(format!(
                    "git output exceeds {MAX_OUTPUT_BYTES} bytes"
                )));
            }
        }
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Completes when the packs of `tree` exceed `MAX_BYTES`.
async fn wait_for_size_limit(tree: &Path) -> Error {
    let packs = tree.join(".git/objects/pack");
    loop {
        tokio::time::sleep(SIZE_CHECK_INTERVAL).await;
        let entries = std::fs::read_dir(&packs).into_iter().flatten().flatten();
        let sizes = entries.filter_map(|entry| Some(entry.metadata().ok()?.len()));
        if sizes.fold(0, u64::saturating_add) > MAX_BYTES {
            return Error::exhausted(format!(
                "the repository is larger than {}",
                units::format_bytes_binary(MAX_BYTES)
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_git_ref_precedence() {
        let (a, b, c) = ("a".repeat(40), "b".repeat(40), "c".repeat(40));
        let listed = format!(
            "{a}\trefs/heads/feature/main\n{b}\trefs/heads/main\nwarning\n{c}\trefs/remotes/x/main\n"
        );
        let resolved = choose_ref(&listed, "main").unwrap();
        assert_eq!(
            (resolved.name.as_str(), &resolved.object),
            ("refs/heads/main", &b)
        );
        let tagged = format!("{listed}{c}\trefs/tags/main\n");
        assert_eq!(choose_ref(&tagged, "main").unwrap().object, c);
        let annotated = format!("{tagged}{a}\trefs/tags/main^{{}}\n");
        assert_eq!(choose_ref(&annotated, "main").unwrap().object, a);
        assert_eq!(choose_ref(&listed, "heads/main").unwrap().object, b);
        assert_eq!(
            choose_ref(&format!("{a}\tHEAD\n"), "HEAD").unwrap().object,
            a
        );
        assert!(choose_ref(&listed, "feature").is_err());
        assert!(choose_ref("zz\trefs/heads/x\n", "x").is_err());
    }

    #[test]
    fn rejects_large_commits_before_checkout() {
        let entry =
            |size: &str| format!("100644 blob {} {size}\tpath with blanks\0", "a".repeat(40));
        assert!(check_size(&(entry("    12") + &entry("     -"))).is_ok());
        assert!(check_size(&entry(&(MAX_BYTES + 1).to_string())).is_err());
        assert!(check_size(&entry("0").repeat(MAX_FILES + 1)).is_err());
    }

    #[test]
    fn finds_compose_file_in_directory() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("sub/dir")).unwrap();
        std::fs::write(root.path().join("sub/compose.yml"), "").unwrap();
        let found = |path: &str| compose_file(root.path(), Some(path));
        let file = root.path().join("sub/compose.yml");
        assert_eq!(found("sub").unwrap(), file);
        assert_eq!(found("sub/compose.yml").unwrap(), file);
        for missing in ["sub/dir", "nope"] {
            assert_eq!(found(missing).unwrap_err().kind(), Kind::NotFound);
        }
    }
}
