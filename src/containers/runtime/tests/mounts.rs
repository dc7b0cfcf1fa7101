//! Tests of mounts and shared namespaces, including images that try to escape the root.

use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use orc_base::Kind;
use orc_runtime::log::Stream;
use orc_runtime::signal;
use orc_runtime::spec::{Mount, Namespace, Propagation, Submounts};

use crate::fixture::Fixture;

crate::tests! {
    binds_files_and_directories
    tmpfs_has_its_options
    a_read_only_root_is_read_only
    image_symlinks_cannot_escape_root
    kernel_directories_must_be_directories
    nothing_is_mounted_inside_proc
    mount_target_race_cannot_escape_root
    shared_memory_has_its_size
    oversized_group_file_is_rejected
    namespaces_can_be_joined
    a_directory_of_another_container_can_be_joined
    host_namespaces_can_be_used
    bind_propagation_modes
    bind_submount_modes
    subpath_cannot_escape_directory
    image_mounts
    copied_files_are_on_tmpfs
}

fn bind(source: &Path, target: &str) -> Mount {
    Mount::Bind {
        source: source.into(),
        target: target.into(),
        readonly: false,
        submounts: Submounts::Follow,
        propagation: Propagation::Private,
    }
}

fn readonly(mount: Mount) -> Mount {
    match mount {
        Mount::Bind {
            source,
            target,
            submounts,
            propagation,
            ..
        } => Mount::Bind {
            source,
            target,
            readonly: true,
            submounts,
            propagation,
        },
        other => other,
    }
}

async fn binds_files_and_directories(fixture: Fixture) {
    let data = fixture.path("data");
    std::fs::create_dir(&data).unwrap();
    std::fs::write(data.join("file"), "from the host\n").unwrap();
    std::fs::write(fixture.path("hosts"), "127.0.0.1 localhost\n").unwrap();
    let mut spec = fixture.script(
        "cat /srv/deep/er/file /etc/hosts; echo back > /srv/deep/er/new; (echo x > /ro/new) 2>/dev/null || echo read-only; cat /outer/inner/file",
    );
    spec.mounts = vec![
        bind(&data, "/outer/inner"),
        bind(&data, "/srv/deep/er"),
        readonly(bind(&data, "/ro")),
        bind(&fixture.path("hosts"), "/etc/hosts"),
        Mount::Tmpfs {
            target: "/outer".into(),
            size_bytes: None,
            mode: None,
            uid: None,
            gid: None,
            readonly: false,
            exec: false,
            options: Vec::new(),
        },
    ];
    let outcome = fixture.run(&spec).await;
    assert_eq!(
        outcome.stdout, "from the host\n127.0.0.1 localhost\nread-only\nfrom the host\n",
        "{outcome:?}"
    );
    assert_eq!(std::fs::read_to_string(data.join("new")).unwrap(), "back\n");
}

async fn tmpfs_has_its_options(fixture: Fixture) {
    let mut spec = fixture.script("stat -c '%a %u %g' /scratch; dd if=/dev/zero of=/scratch/x bs=1k count=100 2>/dev/null || echo full; cat /proc/self/mountinfo | grep ' /scratch '");
    spec.mounts = vec![Mount::Tmpfs {
        target: "/scratch".into(),
        size_bytes: Some(64 << 10),
        mode: Some(0o750),
        uid: Some(33),
        gid: Some(5),
        readonly: false,
        exec: false,
        options: Vec::new(),
    }];
    let text = fixture.run(&spec).await.stdout;
    assert!(text.starts_with("750 33 5\nfull\n"), "{text}");
    assert!(text.contains("rw,nosuid,nodev,noexec"), "{text}");
}

async fn a_read_only_root_is_read_only(fixture: Fixture) {
    let mut spec = fixture.script(
        "(echo x > /x) 2>/dev/null || echo refused; echo y > /dev/shm/y && cat /dev/shm/y; pwd",
    );
    spec.rootfs.readonly = true;
    spec.process.cwd = "/new/place".into();
    assert_eq!(fixture.run(&spec).await.stdout, "refused\ny\n/new/place\n");
}

/// Creates a directory next to the image that no container may modify.
fn sentinel(fixture: &Fixture) -> PathBuf {
    let outside = fixture.path("outside");
    std::fs::create_dir_all(outside.join("dir")).unwrap();
    std::fs::write(outside.join("file"), "untouched").unwrap();
    std::fs::set_permissions(&outside, std::fs::Permissions::from_mode(0o700)).unwrap();
    outside
}

fn is_untouched(outside: &Path) -> bool {
    let entries: Vec<_> = orc_base::fs::list(outside).unwrap();
    entries == [outside.join("dir"), outside.join("file")]
        && orc_base::fs::list(&outside.join("dir")).unwrap().is_empty()
        && std::fs::read(outside.join("file")).unwrap() == b"untouched"
        && outside.metadata().unwrap().mode() & 0o777 == 0o700
}

/// Everything that the runtime creates stays inside the root, whatever symlinks the image has
/// (CVE-2024-5154).
async fn image_symlinks_cannot_escape_root(fixture: Fixture) {
    let outside = sentinel(&fixture);
    let image = fixture.image();
    symlink(&outside, image.join("absolute")).unwrap();
    symlink("../outside", image.join("relative")).unwrap();
    symlink(outside.join("file"), image.join("etc/hosts")).unwrap();
    symlink(outside.join("new"), image.join("etc/resolv.conf")).unwrap();
    symlink("/proc/1/root", image.join("magic")).unwrap();
    std::fs::write(fixture.path("source"), "mine").unwrap();
    std::fs::create_dir(fixture.path("dir")).unwrap();
    let mut spec =
        fixture.script("pwd; cat /etc/hosts /etc/resolv.conf; readlink /etc/hosts > /dev/null");
    spec.mounts = vec![
        bind(&fixture.path("source"), "/etc/hosts"),
        bind(&fixture.path("source"), "/etc/resolv.conf"),
        bind(&fixture.path("dir"), "/absolute/dir"),
        bind(&fixture.path("dir"), "/relative/made"),
        bind(&fixture.path("source"), "/relative/file"),
    ];
    spec.process.cwd = "/absolute/deeper".into();
    let outcome = fixture.run(&spec).await;
    assert!(outcome.stdout.ends_with("minemine"), "{outcome:?}");
    assert!(is_untouched(&outside));

    let mut spec = fixture.spec(["/bin/true"]);
    spec.mounts = vec![bind(&fixture.path("dir"), "/magic/etc")];
    fixture.start_error(&spec).await;
    assert!(is_untouched(&outside));
}

/// The image has a symlink or a file at `/proc`, `/sys` or `/dev` (CVE-2019-19921).
async fn kernel_directories_must_be_directories(fixture: Fixture) {
    let outside = sentinel(&fixture);
    for name in ["proc", "sys", "dev"] {
        let path = fixture.image().join(name);
        for target in [
            outside.clone(),
            "../outside".into(),
            "/tmp".into(),
            "/proc/self/fd/3".into(),
        ] {
            let _ = std::fs::remove_dir(&path);
            symlink(&target, &path).unwrap();
            let error = fixture.start_error(&fixture.spec(["/bin/true"])).await;
            assert_eq!(error.kind(), Kind::Invalid, "{error}");
            assert!(
                error
                    .to_string()
                    .contains("in the image must be a directory"),
                "{error}"
            );
            std::fs::remove_file(&path).unwrap();
        }
        std::fs::write(&path, "").unwrap();
        assert_eq!(
            fixture
                .start_error(&fixture.spec(["/bin/true"]))
                .await
                .kind(),
            Kind::Invalid
        );
        std::fs::remove_file(&path).unwrap();
    }
    assert!(is_untouched(&outside));
    // Symlinks inside those directories are hidden by the mounts.
    for (directory, name) in [
        ("dev", "pts"),
        ("dev", "shm"),
        ("dev", "console"),
        ("sys", "fs"),
    ] {
        std::fs::create_dir_all(fixture.image().join(directory)).unwrap();
        symlink(&outside, fixture.image().join(directory).join(name)).unwrap();
    }
    let mut spec = fixture.script("stat -f -c %T /dev/pts /dev/shm /sys /proc");
    spec.stdio.terminal = true;
    let text = fixture.run(&spec).await.stdout.replace('\r', "");
    assert_eq!(text, "devpts\ntmpfs\nsysfs\nproc\n");
    assert!(is_untouched(&outside));
}

async fn nothing_is_mounted_inside_proc(fixture: Fixture) {
    std::fs::create_dir(fixture.path("data")).unwrap();
    std::fs::write(fixture.path("meminfo"), "MemTotal: 1 kB\n").unwrap();
    symlink("/proc/sys", fixture.image().join("alias")).unwrap();
    for target in [
        "/proc",
        "/proc/sys",
        "/proc/self",
        "/tmp/../proc/sys",
        "/alias/kernel",
    ] {
        let mut spec = fixture.spec(["/bin/true"]);
        spec.mounts = vec![bind(&fixture.path("data"), target)];
        let error = fixture.start_error(&spec).await;
        assert!(
            error.to_string().contains("inside /proc"),
            "{target}: {error}"
        );
    }
    let mut spec = fixture.spec(["/bin/cat", "/proc/meminfo"]);
    spec.mounts = vec![bind(&fixture.path("meminfo"), "/proc/meminfo")];
    assert_eq!(fixture.run(&spec).await.stdout, "MemTotal: 1 kB\n");
}

/// A directory in a shared volume is swapped for a symlink while mounts are created under it (CVE-2021-30465,
/// CVE-2024-45310).
async fn mount_target_race_cannot_escape_root(fixture: Fixture) {
    let outside = sentinel(&fixture);
    let volume = fixture.path("volume");
    std::fs::create_dir_all(volume.join("a")).unwrap();
    symlink("/", volume.join("b")).unwrap();
    let flipping = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(true));
    let flipper = std::thread::spawn({
        let (flipping, volume) = (flipping.clone(), volume.clone());
        move || {
            while flipping.load(std::sync::atomic::Ordering::Relaxed) {
                let cwd = rustix::fs::CWD;
                let exchange = rustix::fs::RenameFlags::EXCHANGE;
                let _ = rustix::fs::renameat_with(
                    cwd,
                    volume.join("a"),
                    cwd,
                    volume.join("b"),
                    exchange,
                );
            }
        }
    });
    std::fs::create_dir(fixture.path("data")).unwrap();
    let before = std::fs::read_to_string("/proc/self/mountinfo")
        .unwrap()
        .lines()
        .count();
    for _ in 0..30 {
        let mut spec = fixture.script("cat /proc/self/mountinfo");
        spec.mounts = vec![
            bind(&volume, "/volume"),
            bind(&fixture.path("data"), "/volume/a/outside"),
            bind(&fixture.path("meminfo"), "/volume/a/etc/made"),
        ];
        std::fs::write(fixture.path("meminfo"), "").unwrap();
        // Either the start fails, or all mounts are inside the container's root.
        if let Ok(shim) = fixture.runtime.start(&spec).await {
            shim.wait().await;
        }
    }
    flipping.store(false, std::sync::atomic::Ordering::Relaxed);
    flipper.join().unwrap();
    assert!(is_untouched(&outside));
    assert!(!Path::new("/etc/made").exists() && !Path::new("/outside").exists());
    // Other tests on the host create mounts too, but none under this directory.
    let after = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    assert!(
        !after.contains(fixture.path("").to_str().unwrap()),
        "leaked a mount on the host ({before} mounts before the test): {after}"
    );
}

async fn shared_memory_has_its_size(fixture: Fixture) {
    let mut spec = fixture.script("dd if=/dev/zero of=/dev/shm/x bs=1k count=2000 2>/dev/null || echo full; stat -c %s /dev/shm/x");
    spec.shm_bytes = 1 << 20;
    assert_eq!(fixture.run(&spec).await.stdout, "full\n1048576\n");
}

/// The size of the image's `/etc/group` is bounded.
async fn oversized_group_file_is_rejected(fixture: Fixture) {
    let group = std::fs::File::create(fixture.image().join("etc/group")).unwrap();
    group.set_len(200 << 20).unwrap();
    let error = fixture.start_error(&fixture.spec(["/bin/true"])).await;
    assert_eq!(error.kind(), Kind::Exhausted, "{error}");
    assert!(
        error.to_string().contains("/etc/group in the image"),
        "{error}"
    );
}

async fn a_directory_of_another_container_can_be_joined(fixture: Fixture) {
    let mut first = fixture.script(
        "echo theirs > /dev/shm/a; echo ready; while [ ! -s /dev/shm/b ]; do sleep 0.01; done; cat /dev/shm/b",
    );
    first.shm_bytes = 3 << 20;
    let shim = fixture.start(&first).await;
    fixture.wait_for_output(&first, "ready").await;
    let joined = |path: &str, target: &str| Mount::FromNamespace {
        namespace: shim.namespace_path("mnt"),
        path: path.into(),
        target: target.into(),
    };
    let mut spec = fixture.script(
        "cat /dev/shm/a; stat -f -c '%T' /dev/shm; df -k /dev/shm | tail -n 1 | awk '{print $2}'; pwd; echo ours > /dev/shm/b",
    );
    spec.mounts = vec![joined("/dev/shm", "/dev/shm")];
    assert_eq!(fixture.run(&spec).await.stdout, "theirs\ntmpfs\n3072\n/\n");
    assert_eq!(shim.wait().await.code, 0);
    assert!(fixture.output(&first, Stream::Stdout).ends_with("ours\n"));
    fixture.assert_no_leaks(&spec);

    // Symlinks resolve inside the other container, and invalid sources are reported.
    let other = fixture.script("echo theirs > /mine; ln -s / /up; echo ready; exec sleep 1000");
    let shim = fixture.start(&other).await;
    fixture.wait_for_output(&other, "ready").await;
    let joined = |path: &str| Mount::FromNamespace {
        namespace: shim.namespace_path("mnt"),
        path: path.into(),
        target: "/x".into(),
    };
    let mut spec = fixture.script("cat /x/mine");
    spec.mounts = vec![joined("/up/../up")];
    assert_eq!(fixture.run(&spec).await.stdout, "theirs\n");
    for (mount, expected) in [
        (joined("/nope"), "no such file"),
        (joined("/mine"), "cannot mount a file onto a directory"),
        (
            Mount::FromNamespace {
                namespace: shim.namespace_path("uts"),
                path: "/".into(),
                target: "/x".into(),
            },
            "join the mount namespace",
        ),
    ] {
        spec.mounts = vec![mount];
        let error = fixture.start_error(&spec).await.to_string();
        assert!(error.to_lowercase().contains(expected), "{error}");
    }
    let _ = shim.signal(signal::KILL);
    shim.wait().await;
}

async fn namespaces_can_be_joined(fixture: Fixture) {
    let first = fixture.spec(["/bin/sleep", "1000"]);
    let shim = fixture.start(&first).await;
    let script = "for n in pid net ipc uts; do readlink /proc/self/ns/$n; done; hostname; ps | grep -c 'sleep 1000$'";
    let mut spec = fixture.script(script);
    let join = |name: &str| Namespace::Path(shim.namespace_path(name));
    spec.namespaces.net = join("net");
    spec.namespaces.ipc = join("ipc");
    spec.namespaces.uts = join("uts");
    spec.namespaces.pid = join("pid");
    spec.hostname = "other".into();
    let text = fixture.run(&spec).await.stdout;
    let mut lines = text.lines();
    for name in ["pid", "net", "ipc", "uts"] {
        let expected = std::fs::read_link(shim.namespace_path(name)).unwrap();
        assert_eq!(lines.next().unwrap(), expected.to_str().unwrap());
    }
    assert_eq!(lines.collect::<Vec<_>>(), ["bed", "1"]);

    // A namespace of the wrong type, or a path that is not a namespace, is rejected.
    for invalid_path in [
        shim.namespace_path("uts"),
        "/etc/passwd".into(),
        "/nowhere".into(),
    ] {
        let mut spec = fixture.spec(["/bin/true"]);
        spec.namespaces.net = Namespace::Path(invalid_path);
        fixture.start_error(&spec).await;
    }
    // In a shared PID namespace, leftover processes are killed with their own container.
    let mut spec = fixture.script("sleep 2000 & exit 4");
    spec.namespaces.pid = join("pid");
    assert_eq!(fixture.run(&spec).await.exit.code, 4);
    fixture.assert_no_leaks(&spec);
    shim.signal(signal::KILL).unwrap();
    shim.wait().await;
}

async fn host_namespaces_can_be_used(fixture: Fixture) {
    let mut spec = fixture.script("for n in pid net ipc uts cgroup; do readlink /proc/self/ns/$n; done; ls /sys/fs/cgroup/memory | grep -c orc-test");
    spec.namespaces.net = Namespace::Host;
    spec.namespaces.ipc = Namespace::Host;
    spec.namespaces.uts = Namespace::Host;
    spec.namespaces.pid = Namespace::Host;
    spec.namespaces.cgroup = Namespace::Host;
    let text = fixture.run(&spec).await.stdout;
    let mut lines = text.lines();
    for name in ["pid", "net", "ipc", "uts", "cgroup"] {
        let expected = std::fs::read_link(format!("/proc/self/ns/{name}")).unwrap();
        assert_eq!(lines.next().unwrap(), expected.to_str().unwrap(), "{name}");
    }
    let mut spec = fixture.script("sleep 3000 & exit 5");
    spec.namespaces.pid = Namespace::Host;
    assert_eq!(fixture.run(&spec).await.exit.code, 5);
    fixture.assert_no_leaks(&spec);
}

async fn bind_propagation_modes(fixture: Fixture) {
    let shared = fixture.path("shared");
    std::fs::create_dir_all(shared.join("later")).unwrap();
    rustix::mount::mount_bind(&shared, &shared).unwrap();
    rustix::mount::mount_change(&shared, rustix::mount::MountPropagationFlags::SHARED).unwrap();
    let mut spec = fixture.script("echo ready; while [ ! -e /slave/later/seen ]; do sleep 0.01; done; [ -e /private/later/seen ] && echo leaked; echo done");
    let bind_with = |target: &str, propagation| Mount::Bind {
        source: shared.clone(),
        target: target.into(),
        readonly: false,
        submounts: Submounts::Follow,
        propagation,
    };
    spec.mounts = vec![
        bind_with("/slave", Propagation::Slave),
        bind_with("/private", Propagation::Private),
    ];
    let shim = fixture.start(&spec).await;
    fixture.wait_for_output(&spec, "ready").await;
    let none: Option<&std::ffi::CStr> = None;
    let flags = rustix::mount::MountFlags::empty();
    rustix::mount::mount("none", shared.join("later"), "tmpfs", flags, none).unwrap();
    std::fs::write(shared.join("later/seen"), "").unwrap();
    let outcome = fixture.outcome(&spec, shim.wait().await);
    let detach = rustix::mount::UnmountFlags::DETACH;
    rustix::mount::unmount(shared.join("later"), detach).unwrap();
    rustix::mount::unmount(&shared, detach).unwrap();
    assert_eq!(outcome.stdout, "ready\ndone\n");
}

async fn bind_submount_modes(fixture: Fixture) {
    let source = fixture.path("source");
    std::fs::create_dir_all(source.join("below")).unwrap();
    let none: Option<&std::ffi::CStr> = None;
    let flags = rustix::mount::MountFlags::empty();
    rustix::mount::mount("none", source.join("below"), "tmpfs", flags, none).unwrap();
    std::fs::write(source.join("below/there"), "").unwrap();
    let mut spec = fixture.script(
        "for d in leave follow writable; do for at in $d $d/below; do echo x 2>/dev/null >/$at/new && echo $at written || echo $at not; [ -e /$at/there ] && echo $at there; done; done",
    );
    let bind_with = |target: &str, submounts| Mount::Bind {
        source: source.clone(),
        target: target.into(),
        readonly: true,
        submounts,
        propagation: Propagation::Private,
    };
    spec.mounts = vec![
        bind_with("/leave", Submounts::Leave),
        bind_with("/follow", Submounts::Follow),
        bind_with("/writable", Submounts::Writable),
    ];
    let outcome = fixture.run(&spec).await;
    let detach = rustix::mount::UnmountFlags::DETACH;
    rustix::mount::unmount(source.join("below"), detach).unwrap();
    assert_eq!(
        outcome.stdout,
        "leave not\nleave/below not\nfollow not\nfollow/below not\nfollow/below there\nwritable not\nwritable/below written\nwritable/below there\n"
    );
}

async fn subpath_cannot_escape_directory(fixture: Fixture) {
    let data = fixture.path("data");
    std::fs::create_dir_all(data.join("sub")).unwrap();
    std::fs::write(data.join("sub/file"), "inside\n").unwrap();
    std::fs::write(data.join("top"), "the top\n").unwrap();
    std::fs::write(fixture.path("top"), "outside\n").unwrap();
    symlink("/", data.join("out")).unwrap();
    let within = |target: &str, subpath: &str, readonly| Mount::Subpath {
        directory: data.clone(),
        subpath: subpath.into(),
        target: target.into(),
        readonly,
    };
    let mut spec = fixture.script(
        "cat /a/file /b/file /c/top /d/top; echo x > /a/new; (echo x > /b/new) 2>/dev/null || echo read-only",
    );
    spec.mounts = vec![
        within("/a", "sub", false),
        within("/b", "sub", true),
        within("/c", "out", true),
        within("/d", "../../..", true),
    ];
    let outcome = fixture.run(&spec).await;
    assert_eq!(
        outcome.stdout,
        "inside\ninside\nthe top\nthe top\nread-only\n"
    );
    assert!(data.join("sub/new").exists());
    spec.mounts = vec![within("/a", "nope", false)];
    let error = fixture.start_error(&spec).await;
    assert!(error.to_string().contains("nope"), "{error}");
}

async fn image_mounts(fixture: Fixture) {
    let layer = |name: &str, file: &str| {
        let path = fixture.path(name);
        std::fs::create_dir_all(path.join("etc/sub")).unwrap();
        std::fs::write(path.join("etc/sub").join(file), format!("{name}\n")).unwrap();
        std::fs::write(path.join("etc/same"), format!("{name}\n")).unwrap();
        path
    };
    let (top, bottom) = (layer("top", "new"), layer("bottom", "old"));
    // An absolute symlink resolves inside the image.
    symlink("/etc/same", top.join("link")).unwrap();
    let mut spec = fixture.script(
        "cat /whole/etc/same /whole/etc/sub/* /part/* /one/etc/same /file; (echo x > /whole/new) 2>/dev/null || echo read-only",
    );
    let layers = |target: &str, lowers: &[&PathBuf], subpath: Option<&str>| Mount::Layers {
        lowers: lowers.iter().map(|path| (*path).clone()).collect(),
        subpath: subpath.map(str::to_owned),
        target: target.into(),
    };
    spec.mounts = vec![
        layers("/whole", &[&top, &bottom], None),
        layers("/part", &[&top, &bottom], Some("etc/sub")),
        layers("/one", &[&bottom], None),
        layers("/file", &[&top, &bottom], Some("link")),
    ];
    let outcome = fixture.run(&spec).await;
    assert_eq!(
        outcome.stdout,
        "top\ntop\nbottom\ntop\nbottom\nbottom\ntop\nread-only\n"
    );
    assert!(!top.join("new").exists());
    fixture.assert_no_leaks(&spec);
    spec.mounts = vec![layers("/x", &[&top, &bottom], Some("etc/nope"))];
    let error = fixture.start_error(&spec).await.to_string();
    assert!(error.contains("etc/nope"), "{error}");
}

async fn copied_files_are_on_tmpfs(fixture: Fixture) {
    let source = fixture.path("secret");
    std::fs::write(&source, "geheim\n").unwrap();
    let copy = |target: &str, mode| Mount::Copy {
        source: source.clone(),
        target: target.into(),
        uid: 7,
        gid: 8,
        mode,
    };
    let mut spec = fixture.script(
        "cat /run/secrets/a; stat -c '%u:%g %a' /run/secrets/a /b /run/secrets; grep -c ' tmpfs .*ro' /proc/self/mountinfo >/dev/null; stat -f -c %T /run/secrets/a /b; (echo x > /b) 2>/dev/null || echo read-only",
    );
    spec.mounts = vec![copy("/run/secrets/a", 0o400), copy("/b", 0o4751)];
    let outcome = fixture.run(&spec).await;
    assert_eq!(
        outcome.stdout,
        "geheim\n7:8 400\n7:8 4751\n0:0 755\ntmpfs\ntmpfs\nread-only\n"
    );
    assert_eq!(std::fs::read_to_string(&source).unwrap(), "geheim\n");
    fixture.assert_no_leaks(&spec);

    for (bytes, expected) in [(None, "no such file"), (Some(2 << 20), "file exceeds")] {
        std::fs::remove_file(&source).unwrap();
        if let Some(bytes) = bytes {
            std::fs::write(&source, vec![b'x'; bytes]).unwrap();
        }
        let error = fixture.start_error(&spec).await.to_string();
        assert!(
            error.contains("secret") && error.contains(expected),
            "{error}"
        );
        std::fs::write(&source, "again").unwrap();
    }
    spec.mounts = vec![Mount::Copy {
        source: "/dev/zero".into(),
        target: "/x".into(),
        uid: 0,
        gid: 0,
        mode: 0,
    }];
    let error = fixture.start_error(&spec).await.to_string();
    assert!(error.contains("not a regular file"), "{error}");
}
