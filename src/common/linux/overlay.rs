//! Creates overlayfs mounts.
//!
//! A mount is either detached or in the caller's own mount namespace, so a crash leaks nothing. The upper
//! directory may become an image layer and must be self-contained, so `index`, `metacopy` and `redirect_dir`
//! are disabled (Documentation/filesystems/overlayfs.rst).
//!
//! Since Linux 6.7, layers are added one at a time with `lowerdir+`. Older kernels take a single `lowerdir`
//! value of at most 255 bytes, in which layers are named by descriptor number. Longer lists go through
//! mount(2), which accepts a page of options.

use std::ffi::CString;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use rustix::fs::{CWD, Mode, OFlags};
use rustix::io::Errno;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MountFlags, MountPropagationFlags, MoveMountFlags,
    OpenTreeFlags, UnmountFlags, fsconfig_create, fsconfig_set_flag, fsconfig_set_string, fsmount,
    fsopen, move_mount,
};
use rustix::thread::{UnshareFlags, unshare_unsafe};

use orc_base::{Context, Error, Result};

use crate::userns;

const MAX_FSCONFIG_VALUE_LEN: usize = 255;
/// The longest option string of mount(2), which silently truncates at the page size.
const MAX_MOUNT_OPTIONS_LEN: usize = 4095;
/// Features that would leave references to lower layers in the upper directory.
const DISABLED_FEATURES: [&str; 3] = ["index", "metacopy", "redirect_dir"];
/// With `userxattr`, the other two are off and cannot be named.
const DISABLED_IN_USERNS: [&str; 1] = ["index"];
/// Separators and the escape character in overlayfs options.
const SPECIAL_CHARS: &[char] = &[',', ':', '\\'];

const EROFS_MAGIC: u32 = 0xe0f5_e1e2;
/// glibc's dynamic loaders for 32-bit x86 and ARM.
const LOADERS_32_BIT: [&str; 3] = ["ld-linux.so.2", "ld-linux.so.3", "ld-linux-armhf.so.3"];

/// The xattr that marks a directory as opaque. Only the host's root can set `trusted.*`.
pub fn opaque_xattr() -> &'static str {
    if userns::in_user_namespace() {
        "user.overlay.opaque"
    } else {
        "trusted.overlay.opaque"
    }
}

fn disabled_features() -> &'static [&'static str] {
    if userns::in_user_namespace() {
        &DISABLED_IN_USERNS
    } else {
        &DISABLED_FEATURES
    }
}

/// The writable layer of an overlay.
#[derive(Debug, Clone, Copy)]
pub struct UpperLayer<'a> {
    pub upper: &'a Path,
    /// The overlayfs `workdir`: an empty directory on the same file system as `upper`.
    pub work: &'a Path,
    /// Makes `fsync` do nothing. Otherwise it works, and unmounting syncs the whole file system.
    pub volatile: bool,
}

/// Creates a detached mount of `lowers`, topmost first, under `writable`. Without `writable` the mount is
/// read-only and needs at least two layers. `nodev` is always added to `attributes`.
pub fn mount_layers(
    lowers: &[impl AsRef<Path>],
    writable: Option<UpperLayer<'_>>,
    attributes: MountAttrFlags,
) -> Result<OwnedFd> {
    let layers = Layers::open(lowers, writable, attributes, None)?;
    match layers.mount_lowerdir_plus()? {
        Some(mount) => Ok(mount),
        None => layers.mount_lowerdir(),
    }
}

/// Like [`mount_layers`], but mounts on `target`, with `label` as the SELinux context of all files.
///
/// The calling thread must have its own mount namespace, and with it its own working directory. No thread is
/// started: a joined thread stays in its process for a moment, in which setns(2) refuses a user namespace.
pub fn mount_layers_on(
    target: &Path,
    lowers: &[impl AsRef<Path>],
    writable: Option<UpperLayer<'_>>,
    attributes: MountAttrFlags,
    label: Option<&str>,
) -> Result<OwnedFd> {
    let layers = Layers::open(lowers, writable, attributes, label)?;
    let Some(mount) = layers.mount_lowerdir_plus()? else {
        return layers.mount_on(target);
    };
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
    move_mount(&mount, c"", CWD, target, flags)
        .context(|| format!("mount the layers on {}", target.display()))?;
    Ok(mount)
}

struct Layer {
    path: PathBuf,
    fd: OwnedFd,
}

fn open_layer(path: impl AsRef<Path>) -> Result<Layer> {
    let path = path.as_ref().to_owned();
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let fd = rustix::fs::open(&path, flags, Mode::empty())
        .context(|| format!("open layer {}", path.display()))?;
    Ok(Layer { path, fd })
}

impl Layer {
    fn is_erofs(&self) -> bool {
        rustix::fs::fstatfs(&self.fd).is_ok_and(|stat| stat.f_type as u32 == EROFS_MAGIC)
    }

    fn has_32_bit_glibc(&self) -> bool {
        let exists = |path: String| {
            rustix::fs::openat2(
                &self.fd,
                path,
                OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC,
                Mode::empty(),
                rustix::fs::ResolveFlags::NO_SYMLINKS,
            )
            .is_ok()
        };
        LOADERS_32_BIT
            .iter()
            .any(|name| exists(format!("lib/{name}")) || exists(format!("usr/lib/{name}")))
    }

    /// The real path if overlayfs accepts it, which keeps mountinfo readable; otherwise a `/proc` descriptor
    /// path.
    fn option_path(&self) -> PathBuf {
        let is_usable =
            |path: &str| path.len() <= MAX_FSCONFIG_VALUE_LEN && !path.contains(SPECIAL_CHARS);
        match self.path.to_str().is_some_and(is_usable) {
            true => self.path.clone(),
            false => format!("/proc/thread-self/fd/{}", self.fd.as_raw_fd()).into(),
        }
    }

    /// The path relative to `/proc/thread-self/fd`.
    fn fd_name(&self) -> PathBuf {
        self.fd.as_raw_fd().to_string().into()
    }
}

struct Layers {
    lowers: Vec<Layer>,
    upper_and_work: Option<[Layer; 2]>,
    volatile: bool,
    attributes: MountAttrFlags,
    label: Option<String>,
}

impl Layers {
    fn open(
        lowers: &[impl AsRef<Path>],
        writable: Option<UpperLayer<'_>>,
        attributes: MountAttrFlags,
        label: Option<&str>,
    ) -> Result<Self> {
        Ok(Self {
            label: label.map(str::to_owned),
            lowers: lowers.iter().map(open_layer).collect::<Result<_>>()?,
            upper_and_work: writable
                .map(|writable| {
                    Ok::<_, Error>([open_layer(writable.upper)?, open_layer(writable.work)?])
                })
                .transpose()?,
            volatile: writable.is_some_and(|writable| writable.volatile),
            attributes: attributes | MountAttrFlags::MOUNT_ATTR_NODEV,
        })
    }

    /// Returns `None` if the kernel does not support `lowerdir+`.
    fn mount_lowerdir_plus(&self) -> Result<Option<OwnedFd>> {
        if !fsconfig_validates_options()? {
            return Ok(None);
        }
        let overlay = open_fs_context()?;
        for (index, lower) in self.lowers.iter().enumerate() {
            match fsconfig_set_string(&overlay, "lowerdir+", lower.option_path()) {
                Err(Errno::INVAL) if index == 0 => return Ok(None),
                other => other.context(|| format!("add layer {}", lower.path.display()))?,
            }
        }
        self.finish(&overlay, Layer::option_path).map(Some)
    }

    /// The value of `lowerdir`, relative to `/proc/thread-self/fd`.
    fn lowerdir(&self) -> String {
        let numbers = self
            .lowers
            .iter()
            .map(|lower| lower.fd.as_raw_fd().to_string());
        numbers.collect::<Vec<_>>().join(":")
    }

    fn mount_lowerdir(self) -> Result<OwnedFd> {
        let names = self.lowerdir();
        if names.len() > MAX_FSCONFIG_VALUE_LEN {
            return self.legacy_mount();
        }
        in_unshared_thread(UnshareFlags::FS, || {
            chdir_to_fd_dir()?;
            let overlay = open_fs_context()?;
            fsconfig_set_string(&overlay, "lowerdir", names)
                .context(|| format!("set lowerdir to {} layers", self.lowers.len()))?;
            self.finish(&overlay, Layer::fd_name)
        })
    }

    /// mount(2) needs a mount point, so it runs in a temporary mount namespace, and a detached clone of
    /// the mount is returned. Copying the namespace makes this the slowest method.
    fn legacy_mount(mut self) -> Result<OwnedFd> {
        in_unshared_thread(UnshareFlags::FS | UnshareFlags::NEWNS, move || {
            let private = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
            rustix::mount::mount_change("/", private)?;
            // overlayfs rejects directories that were opened in another mount namespace.
            for layer in self
                .lowers
                .iter_mut()
                .chain(self.upper_and_work.iter_mut().flatten())
            {
                *layer = open_layer(&layer.path)?;
            }
            let target = std::path::absolute(&self.lowers[0].path)?;
            let clone = OpenTreeFlags::OPEN_TREE_CLONE
                | OpenTreeFlags::OPEN_TREE_CLOEXEC
                | OpenTreeFlags::AT_EMPTY_PATH;
            let mount = rustix::mount::open_tree(self.mount_on(&target)?, c"", clone)?;
            // The namespace is still alive after its thread is joined, and would keep the upper directory
            // busy.
            rustix::mount::unmount(&target, UnmountFlags::DETACH)?;
            Ok(mount)
        })
    }

    /// Mounts with mount(2). No other thread may share the working directory.
    fn mount_on(&self, target: &Path) -> Result<OwnedFd> {
        let (target, options) = (std::path::absolute(target)?, self.options()?);
        let mut flags = MountFlags::empty();
        for (attribute, flag) in [
            (MountAttrFlags::MOUNT_ATTR_RDONLY, MountFlags::RDONLY),
            (MountAttrFlags::MOUNT_ATTR_NOSUID, MountFlags::NOSUID),
            (MountAttrFlags::MOUNT_ATTR_NODEV, MountFlags::NODEV),
            (MountAttrFlags::MOUNT_ATTR_NOEXEC, MountFlags::NOEXEC),
        ] {
            flags.set(flag, self.attributes.contains(attribute));
        }
        let previous = rustix::fs::open(".", OFlags::PATH | OFlags::CLOEXEC, Mode::empty())
            .context(|| "open the working directory")?;
        chdir_to_fd_dir()?;
        let mounted = rustix::mount::mount("overlay", &target, "overlay", flags, &*options);
        rustix::process::fchdir(previous)?;
        mounted.context(|| format!("mount an overlay of {} layers", self.lowers.len()))?;
        Ok(open_layer(&target)?.fd)
    }

    fn options(&self) -> Result<CString> {
        let mut options = format!("lowerdir={}", self.lowerdir());
        if let Some(upper_and_work) = &self.upper_and_work {
            let [upper, work] = upper_and_work.each_ref().map(|layer| layer.fd.as_raw_fd());
            options += &format!(",upperdir={upper},workdir={work}");
        }
        if self.volatile {
            options += ",volatile";
        }
        if userns::in_user_namespace() {
            options += ",userxattr";
        }
        options.extend(
            self.label
                .iter()
                .map(|label| format!(",context=\"{label}\"")),
        );
        options.extend(self.xino().map(|xino| format!(",xino={xino}")));
        options.extend(disabled_features().iter().map(|key| format!(",{key}=off")));
        if options.len() > MAX_MOUNT_OPTIONS_LEN {
            return Err(Error::unsupported(
                "too many layers for this kernel: use Linux 6.7 or newer, or an image with fewer layers",
            ));
        }
        Ok(CString::new(options).map_err(std::io::Error::from)?)
    }

    /// The option `xino`, if layers are file systems of their own. With it, all files have one `st_dev`, which
    /// `du -x` relies on, but inode numbers need 64 bits, which fails stat(2) in older 32-bit programs. Unlike
    /// `on`, `auto` does not mark new directories as opaque.
    fn xino(&self) -> Option<&'static str> {
        self.lowers.iter().any(Layer::is_erofs).then(|| {
            if self.lowers.iter().any(Layer::has_32_bit_glibc) {
                "off"
            } else {
                "auto"
            }
        })
    }

    fn finish(&self, overlay: &OwnedFd, name: fn(&Layer) -> PathBuf) -> Result<OwnedFd> {
        fsconfig_set_string(overlay, "source", "overlay").context(|| "set the source")?;
        if let Some([upper, work]) = &self.upper_and_work {
            for (key, layer) in [("upperdir", upper), ("workdir", work)] {
                fsconfig_set_string(overlay, key, name(layer))
                    .map_err(|errno| match errno {
                        Errno::INVAL => Error::unsupported(
                            "its file system cannot store container layers: put the data root on ext4, XFS or Btrfs, which inside a container means a volume",
                        ),
                        errno => errno.into(),
                    })
                    .context(|| format!("use {} as {key}", layer.path.display()))?;
            }
        }
        if self.volatile {
            fsconfig_set_flag(overlay, "volatile").context(|| "set volatile")?;
        }
        if userns::in_user_namespace() {
            fsconfig_set_flag(overlay, "userxattr").context(|| "set userxattr")?;
        }
        if let Some(label) = &self.label {
            fsconfig_set_string(overlay, "context", label)
                .context(|| format!("set the SELinux context {label}"))?;
        }
        if let Some(xino) = self.xino() {
            fsconfig_set_string(overlay, "xino", xino).context(|| "set xino")?;
        }
        for key in disabled_features() {
            fsconfig_set_string(overlay, *key, "off").context(|| format!("set {key}=off"))?;
        }
        let message = || format!("mount an overlay of {} layers", self.lowers.len());
        fsconfig_create(overlay).context(message)?;
        fsmount(overlay, FsMountFlags::FSMOUNT_CLOEXEC, self.attributes).context(message)
    }
}

fn open_fs_context() -> Result<OwnedFd> {
    fsopen("overlay", FsOpenFlags::FSOPEN_CLOEXEC)
        .context(|| "open overlayfs (is its kernel module missing?)")
}

/// Whether fsconfig(2) validates each option as it is set (Linux 6.5 and later). Older kernels accept any
/// option, then fail when the mount is created and write to the kernel log.
fn fsconfig_validates_options() -> Result<bool> {
    static CHECKED: OnceLock<bool> = OnceLock::new();
    if let Some(checked) = CHECKED.get() {
        return Ok(*checked);
    }
    let rejected = fsconfig_set_flag(&open_fs_context()?, "no-such-option").is_err();
    Ok(*CHECKED.get_or_init(|| rejected))
}

/// Changes the working directory so that descriptor numbers are valid relative paths.
fn chdir_to_fd_dir() -> Result<()> {
    rustix::process::chdir("/proc/thread-self/fd").context(|| "enter /proc/thread-self/fd")
}

/// Runs `work` in a thread with its own working directory (`FS`) or mount namespace (`NEWNS`).
fn in_unshared_thread<T: Send>(
    flags: UnshareFlags,
    work: impl FnOnce() -> Result<T> + Send,
) -> Result<T> {
    let enter = || -> Result<T> {
        // SAFETY: without `FILES` the descriptor table stays shared, so every descriptor stays valid.
        unsafe { unshare_unsafe(flags - UnshareFlags::FILES) }
            .context(|| "unshare the overlay mount thread")?;
        work()
    };
    std::thread::scope(|scope| {
        std::thread::Builder::new()
            .spawn_scoped(scope, enter)
            .context(|| "start a thread")?
            .join()
            .unwrap_or_else(|_| Err(Error::internal("the overlay mount thread panicked")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::root::Root;
    use orc_base::Kind;

    /// Creates one directory per name. Each holds a file `which` and a file named after the directory.
    fn create_layers(dir: &Path, names: &[&str]) -> Vec<PathBuf> {
        let create = |name: &&str| {
            let path = dir.join(name);
            std::fs::create_dir_all(&path).unwrap();
            std::fs::write(path.join("which"), name).unwrap();
            std::fs::write(path.join(name), name).unwrap();
            path
        };
        names.iter().map(create).collect()
    }

    fn read(root: &Root, name: &str) -> Result<String> {
        let file = root.open_at(name, OFlags::RDONLY, Mode::empty())?;
        Ok(std::io::read_to_string(std::fs::File::from(file))?)
    }

    fn layers(lowers: &[PathBuf], upper_and_work: Option<[&Path; 2]>) -> Layers {
        let writable = upper_and_work.map(|[upper, work]| UpperLayer {
            upper,
            work,
            volatile: true,
        });
        Layers::open(lowers, writable, MountAttrFlags::empty(), None).unwrap()
    }

    #[test]
    fn all_mount_methods_are_equivalent() {
        let dir = tempfile::tempdir().unwrap();
        let lowers = create_layers(dir.path(), &["top", "with,comma", "bottom"]);
        for mount in [
            Layers::mount_lowerdir,
            Layers::legacy_mount,
            |layers: Layers| {
                let mount = layers.mount_lowerdir_plus()?;
                mount.map_or_else(|| layers.mount_lowerdir(), Ok)
            },
        ] {
            let view = Root::from_fd(mount(layers(&lowers, None)).unwrap());
            assert_eq!(read(&view, "which").unwrap(), "top");
            assert_eq!(read(&view, "with,comma").unwrap(), "with,comma");
            assert_eq!(read(&view, "bottom").unwrap(), "bottom");
            assert_eq!(read(&view, "none").unwrap_err().kind(), Kind::NotFound);
            assert!(
                view.create_dir_all("new", 0o755).is_err(),
                "the overlay must be read-only"
            );

            let scratch = tempfile::tempdir_in(dir.path()).unwrap();
            let [upper, work] = ["upper", "work"].map(|name| scratch.path().join(name));
            for path in [&upper, &work] {
                std::fs::create_dir(path).unwrap();
            }
            let upper_and_work = Some([upper.as_path(), work.as_path()]);
            let root = Root::from_fd(mount(layers(&lowers, upper_and_work)).unwrap());
            root.create_dir_all("new", 0o755).unwrap();
            assert!(upper.join("new").is_dir());
            assert!(work.join("work/incompat/volatile").exists());
        }
    }

    #[test]
    fn mounting_on_a_target_keeps_the_working_directory() {
        let dir = tempfile::tempdir().unwrap();
        let lowers = create_layers(dir.path(), &["top", "bottom"]);
        std::fs::create_dir(dir.path().join("target")).unwrap();
        in_unshared_thread(UnshareFlags::NEWNS, || {
            let private = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
            rustix::mount::mount_change("/", private)?;
            rustix::process::chdir(dir.path())?;
            let mount = layers(&lowers, None).mount_on(Path::new("target"))?;
            assert_eq!(read(&Root::from_fd(mount), "which")?, "top");
            assert_eq!(std::fs::read_to_string("target/bottom")?, "bottom");
            Ok(())
        })
        .unwrap();
    }

    #[test]
    fn legacy_mount_supports_the_maximum_layer_count() {
        let dir = tempfile::tempdir().unwrap();
        let names: Vec<String> = (0..500).map(|number| format!("layer-{number}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let lowers = create_layers(dir.path(), &names);
        for count in [40, 127, 500] {
            let view = Root::from_fd(layers(&lowers[..count], None).mount_lowerdir().unwrap());
            assert_eq!(read(&view, "which").unwrap(), "layer-0");
            assert_eq!(read(&view, names[count - 1]).unwrap(), names[count - 1]);
            let flags = rustix::fs::fstatvfs(&view).unwrap().f_flag;
            assert!(flags.contains(rustix::fs::StatVfsMountFlags::NODEV));
            assert!(
                !lowers[0].join("layer-1").exists(),
                "the mount must stay detached"
            );
        }
    }

    #[test]
    fn invalid_layers_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        let mut lowers = create_layers(dir.path(), &["top", "bottom"]);
        // The work directory must not be inside the upper directory.
        let upper = dir.path().join("upper");
        std::fs::create_dir_all(upper.join("work")).unwrap();
        let writable = UpperLayer {
            upper: &upper,
            work: &upper.join("work"),
            volatile: true,
        };
        mount_layers(&lowers, Some(writable), MountAttrFlags::empty()).unwrap_err();
        lowers.push(dir.path().join("missing"));
        let error = mount_layers(&lowers, None, MountAttrFlags::empty()).unwrap_err();
        assert!(error.to_string().contains("missing"), "{error}");
    }
}
