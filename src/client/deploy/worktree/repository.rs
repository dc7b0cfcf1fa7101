//! Finds the other worktrees of a repository.

use std::path::{Path, PathBuf};

use orc_compose::load::files::{Files as _, LocalFiles, resolve_symlinks};
use orc_compose::worktree::checkout::{Checkout, read_pointer};

/// The own Git directories of all linked worktrees.
pub(super) fn linked(checkout: &Checkout) -> impl Iterator<Item = PathBuf> {
    let entries = std::fs::read_dir(checkout.repository.join("worktrees"));
    entries
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
}

/// The root of the main checkout. That of a bare repository is the worktree with its default branch.
pub(super) fn main_root(checkout: &Checkout) -> Option<PathBuf> {
    let repository = &checkout.repository;
    let head = |directory: &Path| LocalFiles.read(&directory.join("HEAD")).ok();
    let git = if repository.join("index").exists() {
        Some(repository.clone()).filter(|git| git.ends_with(".git"))?
    } else {
        let own = linked(checkout).find(|own| head(own) == head(repository))?;
        read_pointer(&LocalFiles, &own.join("gitdir"), "")?
    };
    Some(git.parent()?.to_owned()).filter(|root| *root != checkout.root)
}

/// What `path` of this worktree is in the main checkout. A path outside the worktree is the same in both.
pub(super) fn in_main(checkout: &Checkout, main: &Path, path: &Path) -> PathBuf {
    let real = resolve_symlinks(&LocalFiles, path);
    real.strip_prefix(&checkout.root)
        .map_or(path.to_owned(), |rest| {
            main.components().chain(rest.components()).collect()
        })
}
