//! Backups and incremental copies of a volume's directory.
//!
//! Each pass of a copy sends the source's [`Manifest`], followed by a tar archive without the files that the
//! receiver already has. Changes are detected by content, because writes through `mmap` leave no timestamp.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Result};
use orc_linux::root::Root;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::pack::exact::pack;
pub use crate::pack::manifest::Manifest;
use orc_archive::limits::Limits;
use orc_archive::linux::files::{ExtractOptions, extract};
use orc_archive::linux::removal;
use orc_archive::linux::unpack::Unpacker;
use orc_archive::pipe;
use orc_host::progress::Silent;

/// Writes a directory as a tar archive.
pub async fn export(directory: File, out: impl AsyncWrite + Unpin) -> Result<()> {
    pipe::drain(out, move |mut out| pack(directory.as_fd(), &mut out, None)).await
}

/// Restores a tar archive, compressed or not, into an empty directory.
pub async fn import(directory: PathBuf, limits: Limits, tar: impl AsyncRead + Unpin) -> Result<()> {
    let restored = pipe::feed(tar, &Silent, move |tar, _| restore(&directory, limits, tar));
    restored.await.context(|| "unpack the archive")
}

fn restore(directory: &Path, limits: Limits, tar: impl Read + Send) -> Result<()> {
    let tree = Unpacker::for_files(Root::open(directory)?, ExtractOptions::default(), limits);
    extract(tree.exact(), &limits, tar, false)
}

/// Writes a manifest for [`Changes::find`].
pub async fn send_manifest(manifest: Manifest, out: impl AsyncWrite + Unpin) -> Result<()> {
    pipe::drain(out, move |mut out| {
        manifest.write(&mut out)?;
        Ok(out.flush()?)
    })
    .await
}

/// The parts of a directory that the receiver is missing.
pub struct Changes {
    directory: File,
    source: Manifest,
    receiver: Manifest,
}

impl Changes {
    /// Scans the whole directory and reads the receiver's manifest.
    pub async fn find(directory: File, manifest: impl AsyncRead + Unpin) -> Result<Self> {
        pipe::feed(manifest, &Silent, move |manifest, _| {
            Ok(Self {
                receiver: Manifest::read(manifest)?,
                source: Manifest::compute(directory.as_fd(), &Manifest::default())?,
                directory,
            })
        })
        .await
    }

    /// Writes the changes for [`apply`].
    pub async fn send(self, out: impl AsyncWrite + Unpin) -> Result<()> {
        pipe::drain(out, move |mut out| {
            self.source.write(&mut out)?;
            let unchanged = |path: &[u8]| self.source.matches_at(&self.receiver, path);
            pack(self.directory.as_fd(), &mut out, Some(&unchanged))
        })
        .await
    }
}

/// Applies changes to a directory whose manifest is `before`. Returns the new manifest, computed by reading
/// back everything that was written. With `verify`, it must equal the source's.
pub async fn apply(
    directory: PathBuf,
    mut before: Manifest,
    changes: impl AsyncRead + Unpin,
    verify: bool,
) -> Result<Manifest> {
    pipe::feed(changes, &Silent, move |mut changes, _| {
        let source = Manifest::read(&mut changes)?;
        let root = Root::open(&directory)?;
        let deleted = before.0.keys().filter(|path| !source.0.contains_key(*path));
        // Children first.
        for path in deleted.rev() {
            let (parent, name) = root.parent_of(Path::new(OsStr::from_bytes(path)))?;
            removal::remove_at(parent.as_fd(), name)?;
        }
        restore(&directory, Limits::UNCOMPRESSED, changes)?;
        before
            .0
            .retain(|path, checksum| source.0.get(path) == Some(checksum));
        let after = Manifest::compute(File::open(&directory)?.as_fd(), &before)?;
        match after.difference(&source).filter(|_| verify) {
            Some(path) => Err(Error::conflict(format!(
                "verification failed: the copy differs from the source at {path}"
            ))),
            None => Ok(after),
        }
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Prints everything that GNU tools show about a tree, including the allocated size of the sparse file.
    const DESCRIBE_SCRIPT: &str = r"find . ! -type s -printf '%p %y %m %U:%G %n %T@ %l\n' | sort
        find . -type f | sort | xargs sha256sum; du -k sparse
        find . -type f -o -type d | sort | xargs getfattr -d -m - -e hex";

    const POPULATE_SCRIPT: &str = r"mkdir -p dir/below gone/deep empty; echo one >dir/file; ln dir/file link
        echo same >same; echo x >gone/deep/file; echo first >a; ln a b; echo f >becomes-dir; mkdir becomes-file
        echo y >becomes-file/child; ln -s /etc/passwd symlink; mkfifo fifo; mknod whiteout c 0 0; ln whiteout whiteout2
        truncate -s 1M sparse; echo data | dd of=sparse bs=4k seek=100 conv=notrunc status=none
        chown 999:998 . dir/file; chown -h 7:7 symlink; chmod 700 .; chmod 4755 dir/file
        setfattr -n user.a -v 1 dir/file dir; setfattr -n trusted.overlay.opaque -v y empty
        setfacl -m u:33:r same; setfacl -d -m u:33:rwx dir; touch -d '1960-01-01 00:00:00.25' a";

    fn sh(directory: &Path, script: &str) -> String {
        let output = Command::new("sh")
            .args(["-ec", script])
            .current_dir(directory)
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    }

    async fn changes(source: &Path, manifest: &Manifest) -> Vec<u8> {
        let (mut sent, mut changes) = (Vec::new(), Vec::new());
        send_manifest(manifest.clone(), &mut sent).await.unwrap();
        let found = Changes::find(File::open(source).unwrap(), &sent[..]).await;
        found.unwrap().send(&mut changes).await.unwrap();
        changes
    }

    #[tokio::test]
    async fn a_backup_is_restored_exactly_by_orc_and_by_gnu_tar() {
        let [source, orc_restore, tar_restore, work] =
            [(); 4].map(|()| tempfile::tempdir().unwrap());
        sh(source.path(), POPULATE_SCRIPT);
        let expected = sh(source.path(), DESCRIBE_SCRIPT);
        let mut tar = Vec::new();
        export(File::open(&source).unwrap(), &mut tar)
            .await
            .unwrap();
        import(orc_restore.path().into(), Limits::default(), &tar[..])
            .await
            .unwrap();
        assert_eq!(sh(orc_restore.path(), DESCRIBE_SCRIPT), expected);

        let file = work.path().join("backup.tar");
        std::fs::write(&file, tar).unwrap();
        let extract = format!(
            "tar --xattrs --xattrs-include='*' --numeric-owner -xpf {}",
            file.display()
        );
        sh(tar_restore.path(), &extract);
        let without_acls = |text: &str| {
            Vec::from_iter(
                text.lines()
                    .take_while(|line| !line.starts_with('#'))
                    .map(str::to_owned),
            )
        };
        assert_eq!(
            without_acls(&sh(tar_restore.path(), DESCRIBE_SCRIPT)),
            without_acls(&expected)
        );
    }

    #[tokio::test]
    async fn a_second_pass_sends_only_changes_and_is_verified() {
        let [source, replica] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (source, replica) = (source.path(), replica.path());
        sh(
            source,
            &format!("{POPULATE_SCRIPT}; head -c 1M /dev/urandom >large"),
        );
        let first = changes(source, &Manifest::default()).await;
        let manifest = apply(replica.into(), Manifest::default(), &first[..], true)
            .await
            .unwrap();
        assert_eq!(sh(replica, DESCRIBE_SCRIPT), sh(source, DESCRIBE_SCRIPT));

        sh(
            source,
            "time=$(stat -c %y dir/file); echo two >dir/file; touch -d \"$time\" dir/file
             rm -r gone a becomes-dir becomes-file; mkdir becomes-dir; echo f >becomes-file; ln same 0-first
             echo plain >new; mv new dir/new; setfattr -x user.a dir",
        );
        let second = changes(source, &manifest).await;
        assert!(second.len() < 100_000, "{}", second.len());
        let manifest = apply(replica.into(), manifest, &second[..], true)
            .await
            .unwrap();
        assert_eq!(sh(replica, DESCRIBE_SCRIPT), sh(source, DESCRIBE_SCRIPT));

        sh(source, "echo precious >row");
        let mut third = changes(source, &manifest).await;
        let at = third
            .windows(8)
            .position(|bytes| bytes == b"precious")
            .unwrap();
        third[at] ^= 1;
        let error = apply(replica.into(), manifest, &third[..], true)
            .await
            .unwrap_err();
        assert!(error.to_string().contains("row"), "{error}");
    }
}
