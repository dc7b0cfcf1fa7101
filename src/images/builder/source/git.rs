//! Fetches Git sources with the host's `git`.
//!
//! Only a `git` at a trusted path is run, in a controlled environment: no user configuration, hooks or
//! prompts, only the https, http, ssh and git protocols, and no argument that could be parsed as an option.
//! The same applies to submodules. The checkout is untrusted: it is read like any other context, and a
//! subdirectory is resolved inside it.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use orc_base::{Context, Error, Kind, Result, fs};
use orc_host::system::proxy::Proxies;
use orc_linux::root::Root;
use orc_notation::git::Repository;
use orc_registry::fetch::redact_url;

use crate::executor::shared::BuildState;
use crate::source::session;

const GIT_PATHS: [&str; 3] = ["/usr/bin/git", "/usr/local/bin/git", "/bin/git"];
const GIT_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// How much of git's stderr an error message includes.
const MAX_STDERR_CHARS: usize = 500;

/// Checks out `url` (`https://…/x.git#ref:directory`) with its submodules into a temporary directory of the
/// build, and returns the path.
pub(crate) async fn check_out(
    shared: &BuildState,
    url: &str,
    commit: Option<&str>,
    keep_git_dir: bool,
) -> Result<PathBuf> {
    let repository = parse(url)?;
    let directory = shared.work_dir.create_subdir("repository")?;
    let mut git = Git::new(&directory, shared.http.config.proxies.clone())?;
    let agent = session::ssh_agent(shared, "default").await?;
    git.ssh_agent = agent.or_else(|| std::env::var_os("SSH_AUTH_SOCK").map(PathBuf::from));
    git.run(&["init", "--quiet"]).await?;
    let reference = repository.reference.as_deref().unwrap_or("HEAD");
    let head = git.fetch(&repository.url, reference).await?;
    if let Some(commit) = commit
        && !(commit.len() >= 7 && head.starts_with(commit))
    {
        return Err(Error::invalid(format!(
            "expected checksum to match {commit}, got {head}"
        )));
    }
    git.run(&["checkout", "--quiet", "--detach", &head]).await?;
    let root = Root::open(&git.work_tree)?;
    let submodules = git.check_out_submodules(&repository.url).await;
    let submodules = submodules.context(|| "fetch submodules")?;
    if !keep_git_dir {
        for path in submodules.split_terminator('\0').chain(["."]) {
            root.remove_all(Path::new(path).join(".git"))?;
        }
    }
    let Some(subdirectory) = &repository.path else {
        return Ok(git.work_tree);
    };
    let found = root
        .canonical(subdirectory)
        .map_err(|error| match error.kind() {
            Kind::NotFound => Error::not_found(format!(
                "directory `{subdirectory}` not found in the repository"
            )),
            _ => error,
        })?;
    let tree = git.work_tree.join(crate::source::view::relative(&found));
    match tree.is_dir() {
        true => Ok(tree),
        false => Err(Error::invalid(format!(
            "`{subdirectory}` is not a directory"
        ))),
    }
}

/// Parses a repository and checks its host again after URL decoding.
fn parse(text: &str) -> Result<Repository> {
    let repository: Repository = text.parse()?;
    if repository.url.contains("://") {
        let invalid = |why: &str| Error::invalid(format!("`{}` {why}", redact_url(text)));
        let url =
            reqwest::Url::parse(&repository.url).map_err(|error| invalid(&error.to_string()))?;
        let host = url.host_str().unwrap_or_default();
        if host.is_empty() || host.starts_with('-') || url.username().starts_with('-') {
            return Err(invalid("has no valid host"));
        }
    }
    Ok(repository)
}

/// Splits an HTTP URL into one without credentials, and a configuration option that adds them to all
/// URLs of that server.
fn without_credentials(url: &str) -> (String, Option<String>) {
    let split = url.split_once("://").and_then(|(scheme, rest)| {
        let (authority, path) = rest.split_once('/')?;
        let (_, host) = authority.rsplit_once('@')?;
        let authority = authority.replace('=', "%3D");
        let option = format!("url.{scheme}://{authority}/.insteadOf={scheme}://{host}/");
        let bare = format!("{scheme}://{host}/{path}");
        scheme.starts_with("http").then_some((bare, Some(option)))
    });
    split.unwrap_or_else(|| (url.to_owned(), None))
}

struct Git {
    program: &'static Path,
    work_tree: PathBuf,
    /// An empty directory used as `HOME`.
    home: PathBuf,
    proxies: Proxies,
    ssh_agent: Option<PathBuf>,
}

impl Git {
    fn new(directory: &Path, proxies: Proxies) -> Result<Self> {
        let mut candidates = GIT_PATHS.iter().map(Path::new);
        let program = candidates.find(|path| path.is_file()).ok_or_else(|| {
            Error::unsupported(format!(
                "git not found (tried {}): install it, or use an archive",
                GIT_PATHS.join(", ")
            ))
        })?;
        let (tree, home) = (directory.join("tree"), directory.join("home"));
        fs::create_dir_all(&tree, 0o755)?;
        fs::create_dir_all(&home, 0o700)?;
        Ok(Self {
            program,
            work_tree: tree,
            home,
            proxies,
            ssh_agent: None,
        })
    }

    /// Tries a shallow fetch, and falls back to fetching all refs if the server does not serve a single
    /// commit. Returns the commit ID.
    async fn fetch(&self, url: &str, reference: &str) -> Result<String> {
        let quiet = ["fetch", "--quiet", "--no-tags", "--no-recurse-submodules"];
        let shallow = [&quiet[..], &["--depth=1", "--", url, reference]].concat();
        let Err(error) = self.run(&shallow).await else {
            return self.resolve_commit("FETCH_HEAD").await;
        };
        let is_commit = reference.len() >= 7 && reference.bytes().all(|b| b.is_ascii_hexdigit());
        if !is_commit {
            return Err(error);
        }
        let all_refs = "+refs/*:refs/remotes/all/*";
        self.run(&[&quiet[..], &["--", url, all_refs]].concat())
            .await?;
        self.resolve_commit(reference).await
    }

    /// Checks out all submodules recursively, and returns their paths, each followed by a NUL.
    async fn check_out_submodules(&self, url: &str) -> Result<String> {
        if self
            .work_tree
            .join(".gitmodules")
            .symlink_metadata()
            .is_err()
        {
            return Ok(String::new());
        }
        // Relative submodule URLs are resolved against the origin. The origin is stored in `.git`, which can
        // end up in the image.
        let (origin, rewrite) = without_credentials(url);
        self.run(&["remote", "add", "origin", &origin]).await?;
        let mut update = Vec::new();
        update.extend(rewrite.iter().flat_map(|option| ["-c", option.as_str()]));
        update.extend(["submodule", "--quiet", "update", "--init", "--recursive"]);
        let shallow = [&update[..], &["--depth=1"]].concat();
        if self.run(&shallow).await.is_err() {
            // Not every server allows fetching a single commit. Start over, because a shallow clone would
            // stay shallow.
            let reset = ["submodule", "--quiet", "deinit", "--all", "--force"];
            self.run(&reset).await?;
            fs::remove_dir_all(&self.work_tree.join(".git/modules"))?;
            self.run(&update).await?;
        }
        let print = r#"printf '%s\0' "$displaypath""#;
        self.run(&["submodule", "--quiet", "foreach", "--recursive", print])
            .await
    }

    async fn resolve_commit(&self, name: &str) -> Result<String> {
        let name = format!("{name}^{{commit}}");
        let commit = self
            .run(&["rev-parse", "--verify", "--quiet", &name])
            .await?;
        Ok(commit.trim().to_owned())
    }

    async fn run(&self, args: &[&str]) -> Result<String> {
        let mut command = Command::new(self.program);
        command
            .args(["-c", "core.hooksPath=/dev/null"])
            .args(["-c", "core.fsmonitor=false"])
            .args(["-c", "protocol.allow=never"])
            .args(args)
            .current_dir(&self.work_tree)
            .env_clear()
            .env("PATH", "/usr/local/bin:/usr/bin:/bin")
            .env("HOME", &self.home)
            .env("GIT_CONFIG_NOSYSTEM", "1")
            .env("GIT_TERMINAL_PROMPT", "0")
            .env("GIT_ALLOW_PROTOCOL", "https:http:ssh:git")
            .env("GIT_SSH_COMMAND", "ssh -o BatchMode=yes")
            .envs(self.proxies.git_variables())
            .stdin(Stdio::null())
            .kill_on_drop(true);
        if let Some(socket) = &self.ssh_agent {
            command.env("SSH_AUTH_SOCK", socket);
        }
        let output = tokio::time::timeout(GIT_TIMEOUT, command.output()).await;
        let output = output.map_err(|_| {
            Error::timeout(format!("git timed out after {}s", GIT_TIMEOUT.as_secs()))
        })??;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        let stderr = stderr.trim().replace('\n', "; ");
        let stderr: String = stderr.chars().take(MAX_STDERR_CHARS).collect();
        Err(Error::unavailable(format!("git: {stderr}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_credentials_from_origin() {
        let (origin, option) = without_credentials("https://me:a=b@example.com/x.git");
        assert_eq!(origin, "https://example.com/x.git");
        assert_eq!(
            option.unwrap(),
            "url.https://me:a%3Db@example.com/.insteadOf=https://example.com/"
        );
        for url in ["ssh://git@example.com/x.git", "git@example.com:x.git"] {
            assert_eq!(without_credentials(url), (url.to_owned(), None));
        }
    }

    #[test]
    fn rejects_hosts_that_decode_to_options() {
        assert!(parse("https://example.com/x.git").is_ok());
        for text in ["https://%2dx/y.git", "ssh://[-x]/y"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
