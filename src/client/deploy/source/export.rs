//! Writes the files of a commit to a source's checkout, with its submodules and LFS objects.
//!
//! Whoever can push chooses their URLs. So each must be on the source's own host or have a grant, and none is a local path.

use std::collections::BTreeMap;
use std::path::Path;

use orc_base::{Context, Error, Result, fs, units};
use orc_notation::git::Repository;

use crate::remote::cache::Cache;
use crate::remote::git::{MAX_BYTES, fetch_commit, git};
use crate::source::checkout::Checkout;

/// At any depth.
const MAX_SUBMODULES: usize = 200;
/// From the specification of Git LFS.
const MAX_POINTER_BYTES: u64 = 1024;
/// The mode of a submodule in the index.
const GITLINK: &str = "160000 ";

/// What is fetched for a commit is cached with it.
pub(super) async fn export(checkout: &Checkout<'_>, cache: &Cache, commit: &str) -> Result<()> {
    let own = Repository {
        reference: Some(commit.to_owned()),
        ..checkout.repository.clone()
    };
    let (_, cached) = fetch_commit(cache, &own).await?;
    checkout.clear()?;
    let modules = Cache::open(&cached.join(".git/submodules"))?;
    let exported = async {
        let mut pending = export_one(checkout, &own, &cached, "").await?;
        for _ in 0..MAX_SUBMODULES {
            let Some((path, repository)) = pending.pop() else {
                return Ok(());
            };
            let (_, cached) = fetch_commit(&modules, &repository)
                .await
                .context(|| format!("submodule {path}"))?;
            pending.extend(export_one(checkout, &repository, &cached, &format!("{path}/")).await?);
        }
        Error::all(pending.pop().map(|_| {
            Error::exhausted(format!(
                "the commit has more than {MAX_SUBMODULES} submodules"
            ))
        }))
    };
    // After a power loss, the copy may be damaged.
    exported
        .await
        .inspect_err(|_| _ = fs::remove_dir_all(&cached))
}

/// Writes one repository below `prefix`, and returns its submodules with their paths.
async fn export_one(
    checkout: &Checkout<'_>,
    repository: &Repository,
    cached: &Path,
    prefix: &str,
) -> Result<Vec<(String, Repository)>> {
    let destination = format!("--prefix={}/{prefix}", checkout.tree.display());
    git(
        cached,
        &["--git-dir=.git", "checkout-index", "--all", &destination],
        None,
    )
    .await?;
    replace_pointers(checkout, repository, cached, prefix).await?;

    let (index, settings) = (
        git(cached, &["ls-files", "--stage", "-z"], None).await?,
        config(cached, ".gitmodules").await?,
    );
    let mut submodules = Vec::new();
    for (fields, path) in index
        .split('\0')
        .filter_map(|entry| entry.strip_prefix(GITLINK)?.split_once('\t'))
    {
        let section = settings
            .iter()
            .find_map(|(key, value)| key.strip_suffix(".path").filter(|_| value == path));
        let setting = |name: &str| settings.get(&format!("{}.{name}", section?));
        if setting("update").is_some_and(|strategy| strategy == "none") {
            continue;
        }
        let url = setting("url").ok_or_else(|| Error::invalid("it has no URL in .gitmodules"));
        let found = url.and_then(|url| checkout.allowed(repository.resolve(url)?));
        let found = found.context(|| format!("submodule {prefix}{path}"))?;
        let reference = fields.split(' ').next().map(str::to_owned);
        submodules.push((format!("{prefix}{path}"), Repository { reference, ..found }));
    }
    Ok(submodules)
}

/// Empty if the commit lacks the file.
async fn config(cached: &Path, name: &str) -> Result<BTreeMap<String, String>> {
    if cached.join(name).symlink_metadata().is_err() {
        return Ok(BTreeMap::new());
    }
    let listed = git(
        cached,
        &["config", "--blob", &format!("HEAD:{name}"), "--list", "-z"],
        None,
    )
    .await?;
    let entries = listed
        .split('\0')
        .filter_map(|entry| entry.split_once('\n'));
    Ok(entries
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect())
}

async fn replace_pointers(
    checkout: &Checkout<'_>,
    repository: &Repository,
    cached: &Path,
    prefix: &str,
) -> Result<()> {
    let tracked = git(cached, &["ls-files", "-z", ":(attr:filter=lfs)"], None).await?;
    let pointers = Vec::from_iter(
        tracked
            .split_terminator('\0')
            .filter_map(|path| Some((path, pointer(&cached.join(path))?))),
    );
    if pointers
        .iter()
        .map(|(_, (_, size))| *size)
        .fold(0, u64::saturating_add)
        > MAX_BYTES
    {
        return Err(Error::exhausted(format!(
            "the commit's LFS files exceed {}",
            units::format_bytes_binary(MAX_BYTES)
        )));
    }
    for (path, (id, _)) in &pointers {
        let object = cached.join(format!(".git/lfs/objects/{}/{}/{id}", &id[..2], &id[2..4]));
        let replaced = async {
            if !object.exists() {
                fetch_objects(checkout, repository, cached).await?;
            }
            // Unlike a copy, this keeps the file's mode.
            let mut file = std::fs::File::create(checkout.tree.join(prefix).join(path))?;
            Ok::<_, Error>(std::io::copy(
                &mut std::fs::File::open(&object)?,
                &mut file,
            )?)
        };
        replaced
            .await
            .context(|| format!("fetch the LFS file {prefix}{path}"))?;
    }
    Ok(())
}

/// The hash and size of the object that a file stands for.
fn pointer(path: &Path) -> Option<(String, u64)> {
    path.symlink_metadata()
        .ok()
        .filter(|file| file.is_file() && file.len() <= MAX_POINTER_BYTES)?;
    let text = std::fs::read_to_string(path)
        .ok()
        .filter(|text| text.starts_with("version "))?;
    let value = |key| text.lines().find_map(|line| line.strip_prefix(key));
    let id = value("oid sha256:")
        .filter(|id| id.len() == 64 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))?;
    Some((id.to_owned(), value("size ")?.parse().ok()?))
}

async fn fetch_objects(
    checkout: &Checkout<'_>,
    repository: &Repository,
    cached: &Path,
) -> Result<()> {
    let mut server = repository.clone();
    // In this order, the last one counts.
    for (key, url) in config(cached, ".lfsconfig").await?.iter().rev() {
        if key == "lfs.url" || key == "remote.origin.lfsurl" {
            server = checkout.allowed(url.parse()?)?;
        }
    }
    let installed = git(cached, &["lfs", "version"], None).await;
    installed.map_err(|_| Error::unsupported("`git-lfs` not found: install it on the server"))?;
    let origin = format!("remote.origin.url={}", repository.url);
    // The repository's own settings could leave files out.
    let settings = [
        "-c",
        &origin,
        "-c",
        "lfs.storage=lfs",
        "-c",
        "lfs.fetchinclude=",
        "-c",
        "lfs.fetchexclude=",
    ];
    git(
        cached,
        &[&settings[..], &["lfs", "fetch", "origin", "HEAD"]].concat(),
        Some(&server),
    )
    .await
    .map(drop)
}
