//! Archives an overlay upper directory as an OCI layer (image-spec `layer.md`): whiteouts become `.wh.<name>`
//! files, and opaque directories get a `.wh..wh..opq` entry.
//!
//! The directory must not change in the meantime, so it must be unmounted or its container frozen.

use std::io::Write;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{FileType, Mode, OFlags, Stat};

use orc_base::{Context, Error, Result, Time};
use orc_linux::overlay::opaque_xattr;

use crate::pack::mount_stubs::MountStubs;
use orc_archive::linux::attributes::is_image_xattr;
use orc_archive::linux::entries::ArchiveBuilder;
pub use orc_archive::linux::entries::PackStats;
use orc_archive::linux::metadata;
use orc_archive::linux::walk::{self, Visitor, WalkAction, WalkEntry};

const WHITEOUT: &[u8] = b".wh.";
const OPAQUE: &[u8] = b".wh..wh..opq";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PackOptions {
    /// Later timestamps are clamped to this (`SOURCE_DATE_EPOCH`).
    pub clamp: Option<Time>,
    /// The root directory's attributes in the lower layers. If the upper directory's differ, the layer gets a
    /// root entry. With `None` it never does.
    pub root: Option<RootAttrs>,
}

/// Owner and mode of a root directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RootAttrs {
    /// Permission bits, including the set-ID and sticky bits.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
}

impl Default for RootAttrs {
    /// The attributes of the root directory when no layer specifies any.
    fn default() -> Self {
        Self {
            mode: 0o755,
            uid: 0,
            gid: 0,
        }
    }
}

impl RootAttrs {
    /// Reads the attributes of a trusted directory.
    pub fn read(path: &Path) -> Result<Self> {
        Ok(root_attrs(&rustix::fs::fstat(open(path)?)?))
    }
}

/// Writes the overlay upper directory `upper` to `out` as an uncompressed layer. Blocking.
pub fn layer(upper: &Path, out: &mut dyn Write, options: &PackOptions) -> Result<PackStats> {
    layer_without_stubs(upper, out, options, None)
}

/// Like [`layer`], but excludes mount stubs.
pub fn layer_without_stubs(
    upper: &Path,
    out: &mut dyn Write,
    options: &PackOptions,
    stubs: Option<&MountStubs>,
) -> Result<PackStats> {
    pack(upper, out, options, stubs, &mut |_, _| Ok(()))
}

/// Adds contents to a directory that is empty in the upper directory. It is called for every directory.
pub type Fill<'f> = dyn FnMut(&Path, &mut ArchiveBuilder<'_>) -> Result<()> + 'f;

pub(super) fn pack(
    upper: &Path,
    out: &mut dyn Write,
    options: &PackOptions,
    stubs: Option<&MountStubs>,
    fill: &mut Fill<'_>,
) -> Result<PackStats> {
    let directory = open(upper)?;
    let mut visitor = LayerEntries {
        entries: ArchiveBuilder::new(out, options.clamp),
        stubs,
        fill,
    };
    // A container's directory, which has stubs, may have inherited ACLs from the data root.
    if stubs.is_none() {
        visitor.entries.keep_xattrs(is_image_xattr);
    }
    visitor.root(directory.as_fd(), options.root)?;
    walk::walk(directory.as_fd(), &mut visitor)?;
    visitor.entries.finish()
}

/// Opens a trusted directory for reading.
pub(super) fn open(path: &Path) -> Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::open(path, flags, Mode::empty()).context(|| format!("open {}", path.display()))
}

struct LayerEntries<'o> {
    entries: ArchiveBuilder<'o>,
    stubs: Option<&'o MountStubs>,
    fill: &'o mut Fill<'o>,
}

impl LayerEntries<'_> {
    fn root(&mut self, directory: BorrowedFd<'_>, before: Option<RootAttrs>) -> Result<()> {
        let stat = rustix::fs::fstat(directory)?;
        if before.is_some_and(|before| before != root_attrs(&stat)) {
            self.entries.add_directory(directory, b".".into(), &stat)?;
        }
        if is_opaque(directory)? {
            self.entries.add_empty_file(OPAQUE.into())?;
        }
        Ok(())
    }
}

fn root_attrs(stat: &Stat) -> RootAttrs {
    RootAttrs {
        mode: metadata::mode(stat),
        uid: stat.st_uid,
        gid: stat.st_gid,
    }
}

impl Visitor for LayerEntries<'_> {
    fn visit(&mut self, entry: &WalkEntry<'_>) -> Result<WalkAction> {
        if let Some(stubs) = self.stubs
            && stubs.contains(entry)?
        {
            return Ok(WalkAction::Skip);
        }
        let name = entry.name.to_bytes();
        if name.starts_with(WHITEOUT) {
            return Err(Error::invalid(
                "names starting with `.wh.` are reserved for whiteouts and cannot be stored in a layer: rename or remove the file",
            ));
        }
        if is_whiteout(entry) {
            self.entries
                .add_empty_file(sibling_path(entry.path, &[WHITEOUT, name].concat()))?;
            return Ok(WalkAction::Skip);
        }
        if let Some(directory) = entry.directory {
            self.entries.add(entry, entry.path)?;
            if is_opaque(directory)? {
                let inside = entry.path.join("x");
                self.entries.add_empty_file(sibling_path(&inside, OPAQUE))?;
            }
            (self.fill)(entry.path, &mut self.entries)?;
            return Ok(WalkAction::Enter);
        }
        self.entries.add(entry, entry.path)?;
        Ok(WalkAction::Enter)
    }
}

/// Returns the path of `name` in the same directory as `path`.
fn sibling_path(path: &Path, name: &[u8]) -> Vec<u8> {
    let mut bytes = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => {
            [parent.as_os_str().as_bytes(), b"/"].concat()
        }
        _ => Vec::new(),
    };
    bytes.extend_from_slice(name);
    bytes
}

/// Overlayfs represents a deleted file as a 0/0 character device (Documentation/filesystems/overlayfs.rst).
pub(super) fn is_whiteout(entry: &WalkEntry<'_>) -> bool {
    entry.kind() == FileType::CharacterDevice && entry.stat.st_rdev == 0
}

/// Whether the directory hides the contents of the lower layers.
pub(super) fn is_opaque(directory: BorrowedFd<'_>) -> Result<bool> {
    Ok(metadata::xattr(directory, opaque_xattr().as_bytes())?.as_deref() == Some(b"y"))
}
