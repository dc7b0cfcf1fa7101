//! Writes a restored project's files to its directory on the client. Only a refreshed clone loses files.

use std::io::Write;
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use orc_archive::local::{UnpackOptions, unpack};
use orc_base::{Context, Error, Id, Result, fs, os};
use orc_compose::load::files::join;
use orc_compose::output::render;
use orc_compose::record::definition::PRIVATE_DIR;
use orc_host::backup::{ProjectDefinition, ProjectFile};
use orc_host::stream::{Bytes, Stream};
use orc_host::volume::snapshot::UNUSED_EXTENSION;
use orc_terminal::{escape, out};

pub const COMPOSE_FILES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yaml",
    "docker-compose.yml",
];

/// The files that decide on which project a command in the directory acts.
pub(super) fn selecting_files() -> Vec<String> {
    let overrides = COMPOSE_FILES.map(|name| name.replace('.', ".override."));
    COMPOSE_FILES
        .into_iter()
        .chain([".env"])
        .map(str::to_owned)
        .chain(overrides)
        .collect()
}

pub(super) struct ProjectDirectory<'a>(pub(super) &'a Path);

impl ProjectDirectory<'_> {
    pub(super) fn path(&self, relative: &str) -> PathBuf {
        join(self.0, relative)
    }

    /// Whether another file is in the place of `file`. An empty one is only a mount point.
    pub(super) fn differs(&self, relative: &str, file: &ProjectFile) -> bool {
        let path = self.path(relative);
        path.exists()
            && !std::fs::read(path).is_ok_and(|content| {
                content.is_empty() || BASE64_STANDARD.encode(content) == file.base64
            })
    }

    pub(super) fn create_parent(&self, path: &Path) -> Result<()> {
        let private = self.path(PRIVATE_DIR);
        if path.starts_with(&private) {
            fs::create_dir_all(&private, 0o700)?;
            std::fs::write(private.join(".gitignore"), "*\n")?;
        }
        path.parent()
            .map_or(Ok(()), |parent| fs::create_dir_all(parent, 0o755))
    }

    pub(super) fn write_files(&self, definition: &ProjectDefinition) -> Result<()> {
        for (relative, file) in &definition.files {
            let path = self.path(relative);
            let write = || -> Result<()> {
                if self.differs(relative, file) {
                    set_aside(&path)?;
                } else if path.metadata().is_ok_and(|existing| existing.len() > 0) {
                    return Ok(());
                }
                self.create_parent(&path)?;
                fs::remove_file(&path)?;
                let mut out = os::private_file_options().create_new(true).open(&path)?;
                out.write_all(
                    &BASE64_STANDARD
                        .decode(&file.base64)
                        .map_err(|error| Error::invalid(error.to_string()))?,
                )?;
                os::set_owner_if_root(&out, file.owner)?;
                os::set_mode(&out, file.mode & 0o777)?;
                Ok(out.sync_all()?)
            };
            write().context(|| format!("write {}", path.display()))?;
        }
        Ok(())
    }

    /// Writes `compose.yaml` if there is no Compose file. With `replace`, it sets aside every file that would
    /// make Compose commands act on another project.
    pub(super) fn write_compose_file(
        &self,
        definition: &ProjectDefinition,
        replace: bool,
    ) -> Result<()> {
        let text = render::literal_document(definition.compose.clone())?;
        let unused = self.path(".env").with_added_extension(UNUSED_EXTENSION);
        if replace && std::fs::read_to_string(&unused).is_ok_and(|text| !text.contains("COMPOSE_"))
        {
            std::fs::rename(unused, self.path(".env"))?;
        }
        for name in selecting_files().iter().filter(|_| replace) {
            if std::fs::read_to_string(self.path(name))
                .is_ok_and(|old| old != text && (name != ".env" || old.contains("COMPOSE_")))
            {
                set_aside(&self.path(name))?;
            }
        }
        if let Some(path) = COMPOSE_FILES
            .map(|name| self.path(name))
            .into_iter()
            .find(|path| path.exists())
        {
            // A mounted project directory has brought its own file back.
            if !definition.paths.contains_key(".")
                && std::fs::read_to_string(&path).is_ok_and(|old| old != text)
            {
                out::warning(&format!(
                    "{} differs from the restored definition, and the next `orc up` deploys it: remove it and restore again to replace it",
                    path.display()
                ));
            }
            return Ok(());
        }
        // It has the values of all variables.
        let mut file = os::private_file_options()
            .create_new(true)
            .open(self.path(COMPOSE_FILES[0]))?;
        Ok(file.write_all(text.as_bytes())?)
    }

    fn is_inside(&self, path: &Path) -> bool {
        matches!((os::canonicalize(path), os::canonicalize(self.0)), (Ok(path), Ok(root)) if path.starts_with(&root))
    }

    /// Removes the symbolic links through which a mount or a file of the project would be outside the directory.
    pub(super) fn remove_outward_links(&self, definition: &ProjectDefinition) -> Result<()> {
        for relative in definition.paths.keys().chain(definition.files.keys()) {
            let mut path = self.0.to_owned();
            for part in Path::new(relative).iter().filter(|part| *part != ".") {
                path.push(part);
                if path.is_symlink() && !self.is_inside(&path) {
                    fs::remove_file(&path)?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn remove_inside(&self, relative: &str) -> Result<()> {
        let path = self.path(relative);
        if self.is_inside(&path) {
            fs::remove_file(&path)
        } else {
            Ok(())
        }
    }

    /// Adds what is missing of a directory or a single file, and updates what is older. Only a clone has `preserved`
    /// names, as in [`orc_host::volume::snapshot::Destination`].
    pub(super) async fn merge(
        &self,
        relative: &str,
        is_file: bool,
        preserved: Option<Vec<String>>,
        tar: Stream<Bytes>,
    ) -> Result<()> {
        let (target, staging) = (
            self.path(relative),
            self.path(&format!(".orc-restore-{}", Id::random().short())),
        );
        self.create_parent(&target)?;
        fs::create_dir_all(&staging, 0o755)?;
        let moved = unpack(
            tar,
            &staging,
            UnpackOptions {
                keep_owners: os::is_root(),
                // An archive's root gets its owner and mode only below the directory.
                rename: (!is_file).then(|| (Vec::new(), b"root/".to_vec())),
            },
        )
        .await
        .and_then(|()| {
            let unused = preserved
                .iter()
                .flatten()
                .map(|name| staging.join("root").join(name));
            for path in unused.filter(|path| path.symlink_metadata().is_ok()) {
                std::fs::rename(&path, path.with_added_extension(UNUSED_EXTENSION))?;
            }
            fs::list(&staging)?
                .iter()
                .try_for_each(|source| move_missing(source, &target, preserved.is_some()))
        });
        moved
            .and(fs::remove_dir_all(&staging))
            .context(|| format!("write {}", target.display()))
    }
}

fn move_missing(source: &Path, target: &Path, is_clone: bool) -> Result<()> {
    match target.symlink_metadata() {
        Err(_) => std::fs::rename(source, target)?,
        Ok(existing) if existing.is_dir() && source.symlink_metadata()?.is_dir() => {
            for child in fs::list(source)? {
                move_missing(
                    &child,
                    &target.join(child.file_name().unwrap_or_default()),
                    is_clone,
                )?;
            }
        }
        Ok(existing)
            if existing.is_file()
                && source.symlink_metadata()?.is_file()
                && source.metadata()?.modified()? > existing.modified()? =>
        {
            if !is_clone && std::fs::read(source)? != std::fs::read(target)? {
                set_aside(target)?;
            }
            std::fs::rename(source, target)?;
        }
        Ok(_) => {}
    }
    Ok(())
}

fn set_aside(path: &Path) -> Result<()> {
    let old = path.with_added_extension(format!("old-{}", Id::random().short()));
    std::fs::rename(path, &old)?;
    out::note(&escape::line(&format!(
        "Kept the previous {} as {}",
        path.display(),
        old.display()
    )));
    Ok(())
}
