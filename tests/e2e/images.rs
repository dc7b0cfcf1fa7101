//! Tests unusual images that Docker accepts, and the container environment that programs expect.

use orc_hostile::builder::{tar_builder, zstd};
use orc_hostile::entry::{ACL, Entry, archive};
use orc_notation::digest::Digest;
use orc_registry::oci::manifest::{OCI_INDEX, OCI_LAYER, OCI_MANIFEST};
use serde_json::{Value, json};

use crate::e2e::confine::run_script;
use crate::e2e::hostile::registry_in;
use crate::support::lab::Lab;

/// Serves busybox plus `layer` as old tools publish an image: with an untyped config, in an index entry
/// without a platform. Returns the reference.
fn publish(lab: &Lab, layer: &[u8], config: &Value) -> String {
    let registry = registry_in(lab);
    let put = |media_type: &str, bytes: &[u8]| {
        let digest = Digest::of(bytes);
        registry.add_blob("odd", digest.as_str(), bytes);
        registry.add_manifest("odd", digest.as_str(), media_type, bytes);
        json!({"mediaType": media_type, "digest": digest, "size": bytes.len()})
    };
    let busybox = concat!(env!("CARGO_MANIFEST_DIR"), "/target/images/busybox.tar");
    let layers = [
        &std::fs::read(busybox).expect("read the busybox image: run `make images`")[..],
        layer,
    ];
    let config = json!({"config": config, "rootfs": {"diff_ids": layers.map(Digest::of)}});
    let manifest = json!({
        "schemaVersion": 2,
        "config": put("application/octet-stream", config.to_string().as_bytes()),
        "layers": layers.map(|layer| put(OCI_LAYER, layer)),
    });
    let image = put(OCI_MANIFEST, manifest.to_string().as_bytes());
    let mut attestation = put(OCI_MANIFEST, b"{}");
    attestation["platform"] = json!({"os": "unknown", "architecture": "unknown"});
    let index = json!({"schemaVersion": 2, "manifests": [attestation, image]});
    registry.add_manifest("odd", "latest", OCI_INDEX, index.to_string().as_bytes());
    format!("{}/odd", registry.host())
}

#[test]
fn nonstandard_image_runs() {
    let lab = Lab::new("irregular");
    let file = Entry::file("a/../shared", "by ACL\n").mode(0o640);
    let mut layer = archive(&[file.xattr("system.posix_acl_access", ACL)]);
    layer.extend(b"trailing bytes");
    let config = json!({"user": "100", "Entrypoint": [""], "Env": [""], "Volumes": {"data": {}}});
    let image = publish(&lab, &layer, &config);
    let script = "id -u; cat /shared; grep -c ' /data ' /proc/mounts";
    assert_eq!(
        lab.orc(["run", "--rm", &image, "sh", "-c", script]).ok(),
        "100\nby ACL\n1\n"
    );
    let other = lab.orc_line(&format!("run --rm -u 101:101 {image} cat /shared"));
    assert!(other.expect_failure().contains("Permission denied"));
}

#[test]
fn unpack_limits_are_configurable_and_exempt_zeros() {
    let lab = Lab::new("unpack");
    lab.configure(r#"{"unpack-limits": {"ratio-after-bytes": "4m"}}"#);
    let write = |byte| {
        let layer = tar_builder()
            .file("lastlog", &vec![byte; 16 << 20])
            .finish();
        std::fs::write(lab.path().join("layer"), zstd(&layer)).expect("write the file");
    };
    write(0);
    lab.orc_line("import layer sparse").ok();
    let stat = lab
        .sh(
            &lab.data_root(),
            "stat -c '%s %b' images/layers/*/fs/lastlog",
        )
        .ok();
    let (size, blocks) = stat
        .trim()
        .split_once(' ')
        .expect("expected a size and a block count");
    assert_eq!(size, "16777216");
    assert!(
        blocks.parse::<u32>().expect("parse the number") < 64,
        "{stat}"
    );
    write(1);
    lab.orc_line("create --name c sparse none").ok();
    for line in [
        "orc import layer",
        "orc load -i layer",
        "orc cp - c:/ <layer",
        "orc build - <layer",
    ] {
        let error = lab.sh(lab.path(), line).expect_failure();
        assert!(error.contains("`unpack-limits.ratio`"), "{line}: {error}");
    }
}

#[test]
fn dockerenv_and_mtab_are_in_containers_and_not_in_images() {
    let lab = Lab::new("dockerenv");
    let layer = archive(&[
        Entry::directory("etc").mode(0o751).owner(0, 7),
        Entry::file("etc/mtab", "stale"),
    ]);
    let image = publish(&lab, &layer, &json!({}));
    let script = "stat -c %s /.dockerenv; readlink /etc/mtab; stat -c %a:%g /etc; touch /new";
    assert_eq!(
        lab.orc(["run", "--name", "c", &image, "sh", "-c", script])
            .ok(),
        "0\n/proc/mounts\n751:7\n"
    );
    assert_eq!(lab.orc_line("diff c").ok(), "A /new\n");
    lab.orc_line("commit c committed").ok();
    lab.sh(
        lab.path(),
        "printf 'FROM committed\nRUN touch /built' | orc build -",
    )
    .ok();
    for name in ["new", "built"] {
        let list = format!("ls -A $(dirname images/layers/*/fs/{name})");
        assert_eq!(lab.sh(&lab.data_root(), &list).ok().trim(), name);
    }
}

#[test]
fn a_tmpfs_has_the_mode_of_the_directory_in_the_image() {
    let lab = Lab::new("tmpfs");
    let layer = archive(&[
        Entry::directory("a").mode(0o700),
        Entry::directory("b"),
        Entry::directory("c"),
        Entry::symlink("link", "/b"),
    ]);
    let image = publish(&lab, &layer, &json!({}));
    let mounts = "--tmpfs /a --tmpfs /link --tmpfs /c:mode=770 --tmpfs /new";
    lab.orc_line(&format!(
        "create --name c {mounts} {image} stat -c %a /a /b /c /new"
    ))
    .ok();
    // The second start finds the mount point that the first one created.
    for _ in 0..2 {
        assert_eq!(lab.orc_line("start -a c").ok(), "700\n755\n770\n1777\n");
    }
}

#[test]
fn the_soft_limit_of_open_files_is_the_hard_limit() {
    let lab = Lab::new("nofile");
    lab.sh(lab.path(), "ulimit -Sn 512; orc ps").ok();
    lab.import("busybox", "example/busybox:1");
    let limits = run_script(&lab, "", "echo $(ulimit -Sn) $(ulimit -Hn)");
    let (soft, hard) = limits
        .trim()
        .split_once(' ')
        .expect("expected a soft and a hard limit");
    assert_eq!(soft, hard);
    assert!(soft.parse::<u32>().expect("parse the number") > 1024);
}

#[test]
#[cfg(target_arch = "x86_64")]
fn a_32_bit_program_runs_under_the_default_profile() {
    // Exits with the errno of system call CALL, or 0.
    const PROGRAM: &str = ".globl _start; _start:
        mov $CALL, %eax; mov $ARGUMENT, %ebx; mov $1, %ecx; xor %edx, %edx; int $0x80
        neg %eax; mov $0, %ebx; cmovns %eax, %ebx; mov $1, %eax; int $0x80\n";
    let lab = Lab::with_busybox("i386");
    std::fs::write(lab.path().join("call.S"), PROGRAM).expect("write the file");
    for (name, call, argument, errno) in [
        ("socket(AF_UNIX)", 359, libc::AF_UNIX, 0),
        ("socket(AF_ALG)", 359, libc::AF_ALG, libc::EPERM),
        ("socketcall(SYS_SOCKET)", 102, 1, libc::EPERM),
        ("socketcall(SYS_BIND)", 102, 2, libc::EFAULT),
    ] {
        let assemble = format!("as --32 --defsym CALL={call} --defsym ARGUMENT={argument} call.S");
        lab.sh(
            lab.path(),
            &format!("{assemble} && ld -m elf_i386 -o call a.out"),
        )
        .ok();
        let output = lab.sh(
            lab.path(),
            "orc run --rm -v $PWD/call:/call example/busybox:1 /call",
        );
        assert_eq!(output.code, errno, "{name}: {output}");
    }
}
