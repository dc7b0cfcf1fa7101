//! Mounts the layers of a build as a detached overlay, reachable only through its descriptor.
//!
//! Writes are not synced here: the code that commits the upper directory as a layer does that.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use orc_base::Result;
pub(crate) use orc_linux::overlay::UpperLayer;
use orc_linux::root::Root;
use rustix::fs::{Mode, OFlags};
use rustix::mount::MountAttrFlags;

/// Mounts `lowers`, topmost first, under the optional `writable` layer. `empty` is an empty directory used as
/// padding, because overlayfs needs at least two layers.
pub(crate) fn mount_overlay(
    lowers: &[PathBuf],
    writable: Option<UpperLayer<'_>>,
    empty: &Path,
) -> Result<OwnedFd> {
    if lowers.is_empty() && writable.is_none() {
        return Root::open(empty)?.open_at(".", OFlags::PATH, Mode::empty());
    }
    let mut lowers: Vec<&Path> = lowers.iter().map(PathBuf::as_path).collect();
    if lowers.len() < 2 {
        lowers.push(empty);
    }
    orc_linux::overlay::mount_layers(&lowers, writable, MountAttrFlags::MOUNT_ATTR_NOSUID)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_go_to_the_upper_directory() {
        let dir = tempfile::tempdir().unwrap();
        let path_of = |name: &str| dir.path().join(name);
        for name in ["top", "bottom/d", "upper", "work", "empty"] {
            std::fs::create_dir_all(path_of(name)).unwrap();
        }
        std::fs::write(path_of("top/f"), "top").unwrap();
        std::fs::write(path_of("bottom/f"), "bottom").unwrap();
        let (upper, work) = (path_of("upper"), path_of("work"));
        let writable = UpperLayer {
            upper: &upper,
            work: &work,
            volatile: true,
        };
        let lowers = [path_of("top"), path_of("bottom")];
        let root =
            Root::from_fd(mount_overlay(&lowers, Some(writable), &path_of("empty")).unwrap());
        let read = |root: &Root, path: &str| {
            let file = root.open_at(path, OFlags::RDONLY, Mode::empty()).unwrap();
            std::io::read_to_string(std::fs::File::from(file)).unwrap()
        };
        assert_eq!(read(&root, "f"), "top");
        root.create_dir_all("d/new", 0o700).unwrap();
        assert!(path_of("upper/d/new").is_dir());
        assert_eq!(root.canonical("d/../f").unwrap(), Path::new("/f"));
        drop(root);
        for count in 1..=2 {
            let view = mount_overlay(&lowers[..count], None, &path_of("empty")).unwrap();
            let view = Root::from_fd(view);
            let created = view.create_dir_all("x", 0o755);
            assert!(created.is_err(), "the mount must be read-only");
        }
    }
}
