//! Finds the Git worktree of a directory from the files of gitrepository-layout(5). Starting `git` would slow every command.

use std::path::{Path, PathBuf};

use orc_base::name::dns_label;

use crate::load::files::{self, Files, LocalFiles, PathKind};

/// Leaves room in a host name's label for the project's name.
const MAX_LABEL_LEN: usize = 30;

/// A worktree of a Git repository. Its paths have no symbolic links.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkout {
    pub root: PathBuf,
    /// The Git directory that all worktrees have in common.
    pub repository: PathBuf,
    /// The own Git directory of a linked worktree.
    pub linked: Option<PathBuf>,
}

/// The path that a file has after `prefix`, which may be relative to the file.
pub fn read_pointer(files: &dyn Files, file: &Path, prefix: &str) -> Option<PathBuf> {
    let text = files.read(file).ok()?;
    let path = text.strip_prefix(prefix)?.trim_end_matches(['\r', '\n']);
    Some(files.canonical(&files::join(file.parent()?, path)))
}

fn file_name(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

impl Checkout {
    /// A submodule counts as a part of the worktree that has it.
    pub fn containing(files: &dyn Files, directory: &Path) -> Option<Self> {
        let mut found = None;
        for root in files.canonical(directory).ancestors() {
            let git = root.join(".git");
            let checkout = |repository, linked| Self {
                root: root.to_owned(),
                repository,
                linked,
            };
            match files.stat(&git) {
                PathKind::Missing => {}
                PathKind::Directory => return Some(checkout(files.canonical(&git), None)),
                PathKind::File => {
                    let own = read_pointer(files, &git, "gitdir: ")?;
                    match read_pointer(files, &own.join("commondir"), "") {
                        Some(repository) => return Some(checkout(repository, Some(own))),
                        None => found = Some(checkout(own, None)),
                    }
                }
            }
        }
        found
    }

    /// Whether `path` leads into the worktree, after following symbolic links.
    pub fn contains(&self, path: &Path) -> bool {
        files::resolve_symlinks(&LocalFiles, path).starts_with(&self.root)
    }

    /// `shop` for `shop/.git`, `shop/.bare` and `shop.git`.
    pub(super) fn main_name(&self) -> String {
        let name = file_name(&self.repository);
        match self.repository.parent() {
            Some(parent) if name.starts_with('.') => file_name(parent),
            _ => name.trim_end_matches(".git").to_owned(),
        }
    }

    /// What tells the worktree from the others: its directory's name without the main checkout's, or else its branch, or
    /// else the directory above it.
    pub(super) fn label(&self, files: &dyn Files) -> String {
        let (own, main) = (file_name(&self.root), dns_label(&self.main_name()));
        let own = dns_label(&own);
        let own = own.strip_prefix(&format!("{main}-")).unwrap_or(&own);
        let head = self.linked.as_ref().map(|own| own.join("HEAD"));
        let head = head.and_then(|head| files.read(&head).ok());
        let branch = head
            .as_ref()
            .and_then(|head| head.strip_prefix("ref: refs/heads/"));
        let parent = self.root.parent().map(file_name);
        [Some(own), branch, parent.as_deref()]
            .into_iter()
            .flatten()
            .map(|text| dns_label(&String::from_iter(text.chars().take(MAX_LABEL_LEN))))
            .find(|label| !label.is_empty() && *label != main)
            .unwrap_or_else(|| "worktree".to_owned())
    }
}
