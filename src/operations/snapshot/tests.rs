//! Compares snapshots and their copies with the source, as GNU tar sees them.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use orc_base::Kind;
use orc_linux::root::Root;
use tempfile::TempDir;

use crate::capture::SETTLE_TIME;
use crate::delta::{self, Received, Signature};
use crate::{Capture, Snapshot, Tree};

fn sh(directory: &Path, script: &str) -> Vec<u8> {
    let output = Command::new("bash")
        .args(["-ec", script])
        .current_dir(directory)
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{script}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    output.stdout
}

/// Names, contents, links and attributes, as GNU tar sees them.
fn digest(directory: &Path) -> Vec<u8> {
    sh(
        directory,
        "tar c --sort=name --xattrs --numeric-owner --pax-option=exthdr.name=x,delete=atime,delete=ctime . | sha256sum",
    )
}

struct Fixture {
    directory: TempDir,
    source: PathBuf,
}

impl Fixture {
    fn new(script: &str) -> Self {
        // Not in /tmp, which may be a tmpfs.
        let directory = tempfile::tempdir_in("/var/tmp").unwrap();
        sh(
            directory.path(),
            &format!("mkdir source; cd source; {script}"),
        );
        Self {
            source: directory.path().join("source"),
            directory,
        }
    }

    fn empty(&self) -> PathBuf {
        tempfile::tempdir_in(&self.directory).unwrap().keep()
    }

    fn begin(&self, copy_within: Option<Duration>) -> Capture {
        let tree = Tree {
            root: Root::open(&self.source).unwrap(),
            file: None,
        };
        Capture::begin(vec![tree], self.empty(), copy_within).unwrap()
    }

    fn copy(&self, snapshot: &Snapshot, base: &Path, signature: &Signature) -> (PathBuf, Received) {
        let (mut bytes, target) = (Vec::new(), self.empty());
        delta::send(snapshot, 0, signature.clone(), &mut bytes).unwrap();
        assert!(
            delta::receive(
                base,
                signature,
                &self.empty(),
                &mut &bytes[..bytes.len() - 1]
            )
            .is_err()
        );
        let received = delta::receive(base, signature, &target, &mut &bytes[..]).unwrap();
        (target, received)
    }
}

const CHANGES: [&str; 9] = [
    "head -c 300000 /dev/urandom >a; mkdir -p d/e; echo x >d/e/f; ln a d/hard; ln -s /etc s; mkfifo p; touch $'\\xff\\n'",
    "echo more >>a; chown 7:8 d/e/f; chmod 4711 d/e/f",
    "truncate -s 70000 a",
    "truncate -s 5M a; echo end >>a",
    "fallocate -p -o 0 -l 65536 a",
    "mv d moved; rm s; mkdir s; echo y >s/passwd",
    "rm a; cp moved/hard a; : >moved/hard",
    "rm -r moved; echo z >moved; chmod 1777 .",
    "rm -r ./*",
];

#[test]
fn copies_and_archives_equal_the_source_at_the_last_scan() {
    let fixture = Fixture::new(":");
    let (mut base, mut signature) = (fixture.empty(), Signature::new());
    for change in CHANGES {
        let mut capture = fixture.begin(None);
        sh(&fixture.source, change);
        capture.scan(None).unwrap();
        let (snapshot, expected, old) = (capture.finish(), digest(&fixture.source), digest(&base));
        sh(
            &fixture.source,
            "[ ! -f a ] || echo late | dd of=a conv=notrunc",
        );

        let (copy, mut received) = fixture.copy(&snapshot, &base, &signature);
        let damaged = delta::retain_verified(&mut received.signature, &copy).unwrap();
        assert!(damaged.is_empty(), "{change}: {damaged:?}");
        assert_eq!(
            (digest(&copy), digest(&base)),
            (expected.clone(), old),
            "{change}"
        );
        (base, signature) = (copy, received.signature);

        let unpacked = fixture.empty();
        snapshot
            .export(
                0,
                &mut std::fs::File::create(fixture.directory.path().join("tar")).unwrap(),
            )
            .unwrap();
        sh(&unpacked, "tar xpf ../tar --numeric-owner");
        assert_eq!(digest(&unpacked), expected, "{change}");
    }
}

#[test]
fn sends_only_changed_blocks() {
    let fixture =
        Fixture::new("head -c 16M /dev/urandom >large; echo x >small; truncate -s 64M sparse");
    std::thread::sleep(SETTLE_TIME);
    let snapshot = || fixture.begin(Some(Duration::ZERO)).finish();
    let (base, first) = fixture.copy(&snapshot(), &fixture.empty(), &Signature::new());
    assert_eq!(first.bytes, (16 << 20) + 2);
    sh(
        &fixture.source,
        "for at in 3 100 300; do dd if=/dev/urandom of=large bs=54K seek=$at count=1 conv=notrunc; done",
    );
    let (copy, mut second) = fixture.copy(&snapshot(), &base, &first.signature);
    assert!(second.bytes <= first.bytes / 20, "{}", second.bytes);
    assert_eq!(digest(&copy), digest(&fixture.source));

    sh(&copy, "rm small; truncate -s 1M large");
    delta::retain_intact(&mut second.signature, &copy).unwrap();
    assert_eq!(
        digest(&fixture.copy(&snapshot(), &copy, &second.signature).0),
        digest(&fixture.source)
    );
}

#[test]
fn finds_and_repairs_damage_of_the_same_size() {
    let fixture = Fixture::new("head -c 1M /dev/urandom | tee a b >intact; truncate -s 1M sparse");
    let snapshot = fixture.begin(None).finish();
    let (copy, mut first) = fixture.copy(&snapshot, &fixture.empty(), &Signature::new());
    sh(&copy, "dd if=/dev/zero of=a bs=4K count=1 conv=notrunc");
    sh(&copy, "dd if=/dev/zero of=b bs=64K count=1 conv=notrunc");
    sh(&copy, "echo x | dd of=sparse conv=notrunc");
    let damaged = delta::retain_verified(&mut first.signature, &copy).unwrap();
    assert_eq!(damaged.len(), 3, "{damaged:?}");
    let (repaired, _) = fixture.copy(&snapshot, &copy, &first.signature);
    assert_eq!(digest(&repaired), digest(&fixture.source));
}

/// The page is dirty before the capture begins, so without the flush the later write would leave no timestamp.
#[test]
fn notices_writes_through_mmap() {
    let fixture = Fixture::new("head -c 4096 /dev/zero >file; mkfifo ../ready ../go");
    let script = "import mmap; f = open('file', 'r+b'); m = mmap.mmap(f.fileno(), 0); m[0] = 1; open('../ready', 'w').close(); open('../go').read(); m[0] = 2";
    let mut writer = Command::new("timeout")
        .args(["600", "python3", "-c", script])
        .current_dir(&fixture.source)
        .spawn()
        .unwrap();
    sh(&fixture.source, "timeout 60 cat ../ready");
    std::thread::sleep(SETTLE_TIME);
    let (mut capture, earlier) = (
        fixture.begin(Some(Duration::ZERO)),
        fixture.begin(Some(Duration::ZERO)).finish(),
    );
    sh(&fixture.source, ": >../go");
    assert!(writer.wait().unwrap().success());
    capture.scan(None).unwrap();
    assert_eq!(capture.finish().read(0, 1, 0).unwrap()[0], 2);
    let expected = if earlier.copied.is_empty() {
        Err(Kind::Expired)
    } else {
        Ok(1)
    };
    assert_eq!(
        earlier
            .read(0, 1, 0)
            .map(|bytes| bytes[0])
            .map_err(|error| error.kind()),
        expected
    );
}

#[test]
fn a_scan_ends_at_its_deadline() {
    let fixture = Fixture::new("echo x >file");
    assert_eq!(
        fixture
            .begin(None)
            .scan(Some(Instant::now()))
            .unwrap_err()
            .kind(),
        Kind::Timeout
    );
}
