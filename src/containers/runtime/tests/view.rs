//! Tests of accessing the file system of running and stopped containers.

use std::os::fd::AsFd;
use std::os::unix::fs::symlink;

use orc_linux::root::Root;
use orc_runtime::rootfs::view::View;
use orc_runtime::spec::{Mount, Propagation, Submounts};
use rustix::fs::{Mode, OFlags};

use crate::fixture::Fixture;

crate::tests! {
    running_view_excludes_kernel_file_systems
    stopped_view_includes_bind_mounts
    a_read_only_root_cannot_be_written_through_a_view
    view_does_not_change_container_mounts
}

fn read(root: &Root, path: &str) -> orc_base::Result<String> {
    let file = root.open_at(path, OFlags::RDONLY, Mode::empty())?;
    Ok(std::io::read_to_string(std::fs::File::from(file))?)
}

fn names(root: &Root, path: &str) -> Vec<String> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY;
    let directory = root.open_at(path, flags, Mode::empty()).unwrap();
    let mut names: Vec<String> = rustix::fs::Dir::read_from(&directory)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned())
        .filter(|name| name != "." && name != "..")
        .collect();
    names.sort();
    names
}

fn bind(fixture: &Fixture, target: &str) -> Mount {
    let data = fixture.path("data");
    std::fs::create_dir_all(data.join("sub")).unwrap();
    std::fs::write(data.join("file"), "volume\n").unwrap();
    Mount::Bind {
        source: data,
        target: target.into(),
        readonly: false,
        submounts: Submounts::Follow,
        propagation: Propagation::Private,
    }
}

fn tmpfs(target: &str) -> Mount {
    Mount::Tmpfs {
        target: target.into(),
        size_bytes: None,
        mode: None,
        uid: None,
        gid: None,
        readonly: false,
        exec: false,
        options: Vec::new(),
    }
}

fn mountinfo() -> String {
    std::fs::read_to_string("/proc/self/mountinfo").unwrap()
}

async fn running_view_excludes_kernel_file_systems(fixture: Fixture) {
    symlink("/vol", fixture.image().join("way")).unwrap();
    let mut spec = fixture.script(
        "echo upper > /file; echo memory > /mem/file; ln -s /proc/self/root /escape; echo ready; sleep 1000",
    );
    spec.mounts = vec![bind(&fixture, "/way/deep"), tmpfs("/mem"), tmpfs("/other")];
    std::fs::create_dir(fixture.image().join("vol")).unwrap();
    let shim = fixture.start(&spec).await;
    fixture.wait_for_output(&spec, "ready").await;
    let before = mountinfo();
    let targets = ["/way/deep".to_owned(), "/mem".into(), "/gone".into()];
    let view = View::for_running(&shim, &targets).unwrap();
    let root = view.root();
    assert_eq!(read(root, "/file").unwrap(), "upper\n");
    assert_eq!(read(root, "/vol/deep/file").unwrap(), "volume\n");
    assert_eq!(read(root, "/mem/file").unwrap(), "memory\n");
    for empty in ["/proc", "/sys", "/dev", "/other"] {
        assert_eq!(names(root, empty), [""; 0], "{empty}");
    }
    assert!(read(root, "/escape/etc/passwd").is_err());
    assert!(read(root, "/proc/self/status").is_err());
    // Writes through the view reach the container's volume.
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
    let file = root.open_at("/vol/deep/made", flags, Mode::RUSR).unwrap();
    rustix::io::write(file.as_fd(), b"outside").unwrap();
    assert_eq!(
        std::fs::read(fixture.path("data/made")).unwrap(),
        b"outside"
    );
    let bare = View::for_running(&shim, &[]).unwrap();
    assert_eq!(names(bare.root(), "/mem"), [""; 0]);
    // The view outlives the container.
    shim.signal(orc_runtime::signal::KILL).unwrap();
    shim.wait().await;
    assert_eq!(read(root, "/vol/deep/file").unwrap(), "volume\n");
    drop((view, bare));
    assert_eq!(mountinfo(), before);
    fixture.assert_no_leaks(&spec);
}

async fn stopped_view_includes_bind_mounts(fixture: Fixture) {
    let mut spec = fixture.script("echo upper > /file; echo more >> /data/file");
    spec.mounts = vec![bind(&fixture, "/data"), tmpfs("/mem")];
    assert_eq!(fixture.run(&spec).await.exit.code, 0);
    let before = mountinfo();
    let view = View::for_stopped(&spec.rootfs, &spec.mounts).unwrap();
    let root = view.root();
    assert_eq!(read(root, "/file").unwrap(), "upper\n");
    assert_eq!(read(root, "/data/file").unwrap(), "volume\nmore\n");
    assert_eq!(names(root, "/proc"), [""; 0]);
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
    root.open_at("/data/sub/made", flags, Mode::RUSR).unwrap();
    root.open_at("/made", flags, Mode::RUSR).unwrap();
    drop(view);
    assert_eq!(mountinfo(), before);
    assert!(fixture.path("data/sub/made").exists() && spec.rootfs.upper.join("made").exists());
    // The view leaves nothing that blocks the next start.
    assert_eq!(fixture.run(&spec).await.exit.code, 0);
}

async fn a_read_only_root_cannot_be_written_through_a_view(fixture: Fixture) {
    let mut spec = fixture.script("echo ready; sleep 1000");
    spec.rootfs.readonly = true;
    spec.mounts = vec![bind(&fixture, "/data")];
    std::fs::create_dir(fixture.image().join("data")).unwrap();
    let shim = fixture.start(&spec).await;
    fixture.wait_for_output(&spec, "ready").await;
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
    let check = |view: &View, name: &str| {
        let result = view.root().open_at("/made", flags, Mode::RUSR);
        assert!(result.unwrap_err().to_string().contains("read-only"));
        let path = format!("/data/{name}");
        view.root().open_at(path, flags, Mode::RUSR).unwrap();
    };
    let targets = ["/data".to_owned()];
    check(&View::for_running(&shim, &targets).unwrap(), "one");
    shim.signal(orc_runtime::signal::KILL).unwrap();
    shim.wait().await;
    check(
        &View::for_stopped(&spec.rootfs, &spec.mounts).unwrap(),
        "two",
    );
}

/// With shared propagation, unmounts in the view could reach the container.
async fn view_does_not_change_container_mounts(fixture: Fixture) {
    let mut spec = fixture.script("echo ready; sleep 1000");
    let mut mount = bind(&fixture, "/data");
    if let Mount::Bind { propagation, .. } = &mut mount {
        *propagation = Propagation::Shared;
    }
    spec.mounts = vec![mount];
    let shim = fixture.start(&spec).await;
    fixture.wait_for_output(&spec, "ready").await;
    let pid = shim.pid();
    let container_mountinfo = || std::fs::read_to_string(format!("/proc/{pid}/mountinfo")).unwrap();
    let before = container_mountinfo();
    for _ in 0..20 {
        drop(View::for_running(&shim, &[]).unwrap());
    }
    assert_eq!(container_mountinfo(), before);
    shim.signal(orc_runtime::signal::KILL).unwrap();
    shim.wait().await;
}
