//! Streams archives between the daemon and local files or the standard streams.

use std::path::{Path, PathBuf};

use futures_util::StreamExt;
use orc_base::{Context, Error, Result, os};
use orc_host::stream::{Bytes, Stream};
use orc_terminal::{out, terminal};
use tokio::fs::{File, OpenOptions};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};

use crate::stdio;

const CHUNK_BYTES: usize = 256 << 10;

/// Writes an archive atomically to a file, or to stdout. A FIFO or device is written in place, because
/// renaming over it would replace, for example, the host's `/dev/null`.
pub async fn save(mut chunks: Stream<Bytes>, output: Option<&Path>) -> Result<()> {
    let Some(path) = output else {
        while let Some(chunk) = chunks.next().await {
            out::bytes(&chunk?);
        }
        return Ok(());
    };
    // Write to the target of a symlink, and keep the symlink.
    let path = &os::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let mut options = OpenOptions::from(os::private_file_options());
    if std::fs::metadata(path).is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir()) {
        return write(&options, path, chunks).await;
    }
    // Mode 0600, as in Docker: an image may contain secrets.
    options.create_new(true);
    let partial = partial_path(path)?;
    let written = tokio::select! {
        written = write(&options, &partial, chunks) => written,
        signal = stdio::termination_signal() => {
            let _ = std::fs::remove_file(&partial);
            out::exit(128 + signal)
        }
    };
    let result = match written {
        Ok(()) => std::fs::rename(&partial, path).context(|| format!("write {}", path.display())),
        Err(error) => Err(error),
    };
    if result.is_err() {
        let _ = std::fs::remove_file(&partial);
    }
    result
}

fn partial_path(path: &Path) -> Result<PathBuf> {
    let name = path
        .file_name()
        .ok_or_else(|| Error::invalid(format!("invalid file name `{}`", path.display())))?;
    let mut partial = std::ffi::OsString::from(".");
    partial.push(name);
    partial.push(format!(".{}.partial", std::process::id()));
    Ok(path.with_file_name(partial))
}

async fn write(options: &OpenOptions, path: &Path, mut chunks: Stream<Bytes>) -> Result<()> {
    let context = || format!("write {}", path.display());
    let mut file = options.open(path).await.context(context)?;
    while let Some(chunk) = chunks.next().await {
        file.write_all(&chunk?).await.context(context)?;
    }
    file.flush().await.context(context)
}

/// Streams a file, or stdin for `-`.
pub async fn read(path: &Path) -> Result<Stream<Bytes>> {
    if path == Path::new("-") {
        return Ok(chunks(tokio::io::stdin(), "standard input".into()));
    }
    open(path).await
}

/// Streams a file.
pub async fn open(path: &Path) -> Result<Stream<Bytes>> {
    let name = path.display().to_string();
    let file = File::open(path).await.context(|| format!("read {name}"))?;
    Ok(chunks(file, name))
}

/// Streams a reader in chunks. `name` is used in error messages.
pub(crate) fn chunks(
    reader: impl AsyncRead + Send + Unpin + 'static,
    name: String,
) -> Stream<Bytes> {
    let next = |(mut reader, name): (_, String)| async move {
        let mut chunk = bytes::BytesMut::with_capacity(CHUNK_BYTES);
        match AsyncReadExt::read_buf(&mut reader, &mut chunk).await {
            Ok(0) => Ok(None),
            Ok(_) => Ok(Some((chunk.freeze(), (reader, name)))),
            Err(error) => Err(error).context(|| format!("read {name}")),
        }
    };
    Box::pin(futures_util::stream::try_unfold((reader, name), next))
}

/// Fails if the archive would be written to a terminal.
pub fn check_output(output: Option<&Path>) -> Result<()> {
    match output.is_none() && terminal::stdout_is_terminal() {
        true => Err(Error::invalid(
            "cowardly refusing to save to a terminal: use `-o FILE`, or redirect the output",
        )),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn streams_files_and_does_not_overwrite() {
        let directory = std::env::temp_dir().join(format!("orc-transfer-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let (from, to) = (directory.join("from"), directory.join("to"));
        let data: Vec<u8> = (0..700_000u32).map(|n| (n % 251) as u8).collect();
        std::fs::write(&from, &data).unwrap();
        let new = OpenOptions::new().write(true).create_new(true).clone();
        write(&new, &to, read(&from).await.unwrap()).await.unwrap();
        assert_eq!(std::fs::read(&to).unwrap(), data);
        assert!(
            write(&new, &to, read(&from).await.unwrap()).await.is_err(),
            "an existing file was overwritten"
        );
        assert!(read(&directory.join("none")).await.is_err());
        assert!(partial_path(Path::new("/")).is_err());
        assert_eq!(
            partial_path(&to).unwrap().parent(),
            Some(directory.as_path())
        );
        std::fs::remove_dir_all(&directory).unwrap();
    }

    #[tokio::test]
    async fn save_preserves_fifos_and_symlinks() {
        use std::os::unix::fs::{FileTypeExt, PermissionsExt};

        let directory = tempfile::tempdir().unwrap();
        let path_of = |name: &str| directory.path().join(name);
        std::fs::write(path_of("from"), b"archive").unwrap();
        std::fs::write(path_of("old"), b"old").unwrap();
        std::os::unix::fs::symlink("old", path_of("link")).unwrap();
        let chunks = read(&path_of("from")).await.unwrap();
        save(chunks, Some(&path_of("link"))).await.unwrap();
        assert_eq!(std::fs::read(path_of("old")).unwrap(), b"archive");
        assert!(path_of("link").is_symlink());
        let mode = std::fs::metadata(path_of("old"))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);

        let mode = rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR;
        let kind = rustix::fs::FileType::Fifo;
        rustix::fs::mknodat(rustix::fs::CWD, path_of("pipe"), kind, mode, 0).unwrap();
        let pipe = path_of("pipe");
        let reader = std::thread::spawn(move || std::fs::read(pipe).unwrap());
        let chunks = read(&path_of("from")).await.unwrap();
        save(chunks, Some(&path_of("pipe"))).await.unwrap();
        let kind = std::fs::symlink_metadata(path_of("pipe"))
            .unwrap()
            .file_type();
        assert!(kind.is_fifo(), "the FIFO was replaced by a regular file");
        assert_eq!(reader.join().unwrap(), b"archive");
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 4);
    }
}
