//! Feeds malicious archives to every daemon endpoint that accepts one.
//!
//! Each endpoint gets a sample of the corpus in `tests/hostile`, or a much larger one with `CORPUS=all`. For
//! every archive, nothing outside the data root may change, the response must arrive in time, and an error
//! must be a single line. Afterwards the daemon must still respond, accept a valid archive and stay within a
//! memory bound. The image crate's tests check the extracted files in detail.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use orc_hostile::builder::{gzip, tar_builder, zstd};
use orc_hostile::cases::{self, Case, Expected};
use orc_hostile::model::WhiteoutMode;
use orc_hostile::registry::Registry;
use orc_hostile::sentinel::Sentinel;
use orc_notation::digest::Digest;

use crate::support::lab::Lab;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum growth of the daemon's resident memory.
const MAX_RSS_GROWTH_KIB: u64 = 64 << 10;

/// An API operation that extracts an archive.
struct Endpoint {
    name: &'static str,
    /// How the endpoint treats whiteouts. `None` if only effects outside the target can be checked, because
    /// cases are extracted on top of earlier ones or may not be treated as archives.
    whiteout_mode: Option<WhiteoutMode>,
    takes_layers: bool,
    send: fn(&Fixture, &[Vec<u8>]) -> Response,
}

const ENDPOINTS: [Endpoint; 7] = [
    Endpoint {
        name: "import",
        whiteout_mode: Some(WhiteoutMode::Layer),
        takes_layers: false,
        send: import,
    },
    Endpoint {
        name: "load",
        whiteout_mode: Some(WhiteoutMode::Layer),
        takes_layers: true,
        send: load,
    },
    Endpoint {
        name: "pull",
        whiteout_mode: Some(WhiteoutMode::Layer),
        takes_layers: true,
        send: pull,
    },
    Endpoint {
        name: "copy into a running container",
        whiteout_mode: None,
        takes_layers: true,
        send: |fixture, streams| copy(fixture, "running", streams),
    },
    Endpoint {
        name: "copy into a created container",
        whiteout_mode: None,
        takes_layers: true,
        send: |fixture, streams| copy(fixture, "created", streams),
    },
    Endpoint {
        name: "context of a build",
        whiteout_mode: Some(WhiteoutMode::Build),
        takes_layers: false,
        send: build_context,
    },
    Endpoint {
        name: "ADD",
        whiteout_mode: None,
        takes_layers: true,
        send: add,
    },
];

/// A daemon, a mock registry, and a directory next to the data root that must never be modified.
struct Fixture {
    lab: Lab,
    sentinel: Sentinel,
    registry: Registry,
}

/// An HTTP response from the daemon.
#[derive(Debug)]
struct Response {
    status: u16,
    body: String,
}

impl Response {
    /// Returns the error message, or `None` on success.
    fn error(&self) -> Option<String> {
        if self.status >= 400 {
            return Some(json_string_field(&self.body, "message").unwrap_or(self.body.clone()));
        }
        json_string_field(&self.body, "error")
    }
}

/// Returns the value of the first string field named `field` in a stream of JSON messages.
fn json_string_field(json: &str, field: &str) -> Option<String> {
    let start = json.find(&format!("\"{field}\":\""))? + field.len() + 4;
    let mut end = start;
    let bytes = json.as_bytes();
    while *bytes.get(end)? != b'"' {
        end += if bytes[end] == b'\\' { 2 } else { 1 };
    }
    serde_json::from_str(&json[start - 1..=end]).ok()
}

/// A mock registry on the loopback interface of `lab`.
pub(super) fn registry_in(lab: &Lab) -> Registry {
    let namespace = std::fs::File::open(format!("/run/netns/{}", lab.namespace()));
    let namespace = namespace.expect("open the network namespace");
    let listener = std::thread::spawn(move || {
        rustix::thread::move_into_link_name_space(namespace.as_fd(), None)
            .expect("enter the network namespace");
        TcpListener::bind("127.0.0.1:0").expect("bind a loopback port")
    });
    let listener = listener.join().expect("the listener thread panicked");
    Registry::with_listener(listener).expect("start the mock registry")
}

impl Fixture {
    fn new(lab: Lab) -> Self {
        let sentinel = Sentinel::new_in(lab.path());
        let registry = registry_in(&lab);
        Self {
            lab,
            sentinel,
            registry,
        }
    }

    fn start_containers(&self) {
        for line in ["run -d --name running", "create --name created"] {
            let line = format!("{line} example/busybox:1 sleep 100000");
            self.lab.orc_line(&line).ok();
        }
    }

    /// Sends one request on a new connection. The daemon may respond before it has read the whole body.
    fn request(&self, method: &str, path: &str, body: &[u8]) -> Response {
        let socket = self.lab.run_root().join("orc.sock");
        let mut stream = UnixStream::connect(socket).expect("the daemon is not running");
        stream
            .set_read_timeout(Some(Duration::from_secs(60)))
            .expect("set the read timeout");
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: orc\r\nContent-Type: application/x-tar\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
            body.len()
        );
        stream
            .write_all(head.as_bytes())
            .expect("send the request headers");
        // The daemon may close the connection early, so ignore write errors.
        let _ = stream.write_all(body);
        let mut response = Vec::new();
        let _ = stream.read_to_end(&mut response);
        let text = String::from_utf8_lossy(&response).into_owned();
        let status = text.split(' ').nth(1).and_then(|word| word.parse().ok());
        let status = status.unwrap_or_else(|| panic!("{method} {path}: no HTTP response: {text}"));
        let body = text.split_once("\r\n\r\n").map(|(_, body)| body);
        Response {
            status,
            body: body.unwrap_or_default().to_owned(),
        }
    }

    fn daemon_rss_kib(&self) -> u64 {
        let status = format!("/proc/{}/status", self.lab.daemon_pid());
        let status = std::fs::read_to_string(status).expect("the daemon is not running");
        let line = status.lines().find(|line| line.starts_with("VmRSS:"));
        let number = line.and_then(|line| line.split_whitespace().nth(1));
        number
            .and_then(|number| number.parse().ok())
            .expect("parse the daemon's RSS")
    }

    fn remove_images(&self) {
        let pulled = format!("{}/hostile/image:latest", self.registry.host());
        let script = format!(
            "for image in hostile/image:latest {pulled} $(orc images -q --no-trunc --filter dangling=true)
            do orc rmi -f $image 2>&1 || true; done"
        );
        self.lab.sh(self.lab.path(), &script).ok();
    }
}

fn import(fixture: &Fixture, streams: &[Vec<u8>]) -> Response {
    fixture.request(
        "POST",
        "/images/create?fromSrc=-&repo=hostile/image&tag=latest",
        &streams[0],
    )
}

fn config(streams: &[Vec<u8>]) -> String {
    let diff_ids: Vec<_> = streams
        .iter()
        .map(|stream| format!("\"{}\"", Digest::of(&decompress(stream))))
        .collect();
    format!(
        r#"{{"os":"linux","architecture":"{}","rootfs":{{"type":"layers","diff_ids":[{}]}}}}"#,
        orc_registry::oci::platform::Platform::host().architecture,
        diff_ids.join(",")
    )
}

/// Decompresses a stream to compute its diff ID. A corrupt stream has its raw bytes appended to make the ID
/// unique, because the daemon does not read a layer that it already has.
fn decompress(stream: &[u8]) -> Vec<u8> {
    use orc_archive::compression::Compression;
    let mut bytes = Vec::new();
    let complete = Compression::detect(stream)
        .and_then(|compression| compression.decoder(stream))
        .is_ok_and(|decoder| decoder.take(64 << 20).read_to_end(&mut bytes).is_ok());
    if !complete {
        bytes.extend_from_slice(stream);
    }
    bytes
}

fn load(fixture: &Fixture, streams: &[Vec<u8>]) -> Response {
    let names: Vec<_> = (0..streams.len()).map(|n| format!("{n}.tar")).collect();
    let manifest = format!(
        r#"[{{"Config":"config.json","RepoTags":["hostile/image:latest"],"Layers":["{}"]}}]"#,
        names.join("\",\"")
    );
    let start = tar_builder()
        .file("manifest.json", manifest.as_bytes())
        .file("config.json", config(streams).as_bytes());
    let files = names.iter().zip(streams);
    let archive = files.fold(start, |tar, (name, stream)| tar.file(name, stream));
    fixture.request("POST", "/images/load", &archive.finish())
}

fn pull(fixture: &Fixture, streams: &[Vec<u8>]) -> Response {
    let config = config(streams);
    let describe = |media_type: &str, bytes: &[u8]| {
        let digest = Digest::of(bytes);
        fixture
            .registry
            .add_blob("hostile/image", digest.as_str(), bytes);
        format!(
            r#"{{"mediaType":"application/vnd.oci.image.{media_type}","digest":"{digest}","size":{}}}"#,
            bytes.len()
        )
    };
    let layers: Vec<_> = streams
        .iter()
        .map(|stream| match stream[..] {
            [0x1f, 0x8b, ..] => describe("layer.v1.tar+gzip", stream),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => describe("layer.v1.tar+zstd", stream),
            _ => describe("layer.v1.tar", stream),
        })
        .collect();
    let media_type = "application/vnd.oci.image.manifest.v1+json";
    let manifest = format!(
        r#"{{"schemaVersion":2,"mediaType":"{media_type}","config":{},"layers":[{}]}}"#,
        describe("config.v1+json", config.as_bytes()),
        layers.join(",")
    );
    let manifest = manifest.as_bytes();
    let registry = &fixture.registry;
    for name in ["latest", Digest::of(manifest).as_str()] {
        registry.add_manifest("hostile/image", name, media_type, manifest);
    }
    let path = format!(
        "/images/create?fromImage={}/hostile/image&tag=latest",
        registry.host()
    );
    fixture.request("POST", &path, b"")
}

fn copy(fixture: &Fixture, container: &str, streams: &[Vec<u8>]) -> Response {
    let path = format!("/containers/{container}/archive?path=/tmp");
    let responses: Vec<Response> = streams
        .iter()
        .map(|stream| fixture.request("PUT", &path, stream))
        .collect();
    responses
        .into_iter()
        .next_back()
        .expect("the case has no archives")
}

/// Sends the archive as a build context, preceded by a Dockerfile that copies all of it.
fn build_context(fixture: &Fixture, streams: &[Vec<u8>]) -> Response {
    let start = tar_builder()
        .file("Dockerfile", b"FROM scratch\nCOPY . /\n")
        .into_bytes();
    let start = match streams[0][..] {
        [0x1f, 0x8b, ..] => gzip(&start),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => zstd(&start),
        _ => start,
    };
    let body = [&start[..], &streams[0]].concat();
    fixture.request("POST", "/build?t=hostile/image:latest", &body)
}

/// Puts the archives in a build context, where `ADD` extracts them on top of each other.
fn add(fixture: &Fixture, streams: &[Vec<u8>]) -> Response {
    let names: Vec<_> = (0..streams.len()).map(|n| format!("{n}.tar")).collect();
    let lines: Vec<_> = names.iter().map(|name| format!("ADD {name} /\n")).collect();
    let dockerfile = format!("FROM scratch\n{}", lines.concat());
    let start = tar_builder().file("Dockerfile", dockerfile.as_bytes());
    let files = names.iter().zip(streams);
    let archive = files.fold(start, |tar, (name, stream)| tar.file(name, stream));
    fixture.request("POST", "/build?t=hostile/image:latest", &archive.finish())
}

fn check_case(fixture: &Fixture, endpoint: &Endpoint, case: &Case) -> Option<String> {
    let start = Instant::now();
    let response = (endpoint.send)(fixture, &case.layers);
    let took = start.elapsed();
    fixture
        .sentinel
        .assert_unchanged(&format!("{}: {}", endpoint.name, case.name));
    let error = response.error();
    if took > RESPONSE_TIMEOUT {
        return Some(format!("took {took:?}"));
    }
    if let Some(error) = &error
        && (error.is_empty() || error.len() > 2_000 || error.contains('\n'))
    {
        return Some(format!("is refused in no short line: {error}"));
    }
    match (
        endpoint
            .whiteout_mode
            .map(|whiteout_mode| case.expected(whiteout_mode)),
        &error,
    ) {
        (Some(Expected::Rejected(_)), None) => Some(format!("is not refused: {}", response.body)),
        (Some(Expected::Tree(_)), Some(error)) if !case.needs_digest => {
            Some(format!("is refused: {error}"))
        }
        _ => None,
    }
}

#[test]
fn no_archive_escapes_any_endpoint() {
    let fixture = Fixture::new(Lab::with_busybox("hostile"));
    let before = fixture.lab.snapshot();
    fixture.start_containers();
    let all = std::env::var_os("CORPUS").is_some_and(|value| value == "all");
    let step = if all { 3 } else { 61 };
    let cases = cases::corpus(&fixture.sentinel.outside());
    fixture.remove_images();
    let small = fixture.daemon_rss_kib();
    for (index, endpoint) in ENDPOINTS.iter().enumerate() {
        let mut failures = Vec::new();
        // Skip large cases, and extended attributes that only tmpfs accepts.
        let fits = |case: &&Case| {
            let small = case.layers.iter().all(|stream| stream.len() < 1 << 20);
            small && !case.name.contains("`user.long`")
        };
        for case in cases.iter().skip(index * 7).step_by(step).filter(fits) {
            if endpoint.takes_layers || case.layers.len() == 1 {
                let failure = check_case(&fixture, endpoint, case);
                failures.extend(failure.map(|text| format!("{} {text}", case.name)));
            }
        }
        assert!(
            failures.is_empty(),
            "{}: {} cases failed:\n{}",
            endpoint.name,
            failures.len(),
            failures[..failures.len().min(10)].join("\n")
        );
        let good = tar_builder()
            .directory("fine")
            .file("fine/file", b"good")
            .finish();
        let response = (endpoint.send)(&fixture, &[good]);
        assert_eq!(response.error(), None, "{}", endpoint.name);
        fixture.remove_images();
    }
    let grown = fixture.daemon_rss_kib().saturating_sub(small);
    assert!(
        grown < MAX_RSS_GROWTH_KIB,
        "the daemon's RSS grew by {grown} KiB"
    );
    let inside = fixture.lab.orc_line("exec running cat /tmp/fine/file").ok();
    assert_eq!(inside, "good");
    fixture.lab.orc_line("rm -f running created").ok();
    fixture.lab.orc_line("builder prune -af").ok();
    before.assert_no_leaks(&fixture.lab);
}

/// Layers may contain untrusted setuid programs, so unprivileged host users must not be able to reach them.
#[test]
fn data_and_run_roots_are_private() {
    let lab = Lab::with_busybox("nobody");
    let set_id = orc_hostile::entry::Entry::file("su", "#!/bin/sh\n").mode(0o4755);
    let layer = lab.path().join("layer.tar");
    std::fs::write(&layer, orc_hostile::entry::archive(&[set_id])).expect("write the layer");
    lab.orc(["import", &layer.display().to_string(), "example/su:1"])
        .ok();
    lab.orc_line(
        "run -d --name c -v kept:/data example/busybox:1 sh -c 'echo x >/data/x; sleep 100000'",
    )
    .ok();
    // Open up the test directory, whose mode would otherwise block all access by itself.
    lab.sh(lab.path(), "chmod 755 . && chmod -x layer.tar").ok();
    let as_nobody = |script: &str| {
        let wrapped = format!(
            "setpriv --reuid 65534 --regid 65534 --clear-groups sh -c '{script}' 2>&1 || true"
        );
        lab.sh(lab.path(), &wrapped).ok()
    };
    assert_eq!(as_nobody("id -u").trim(), "65534");
    for root in [lab.data_root(), lab.run_root()] {
        let found = as_nobody(&format!(
            "find {} -mindepth 1 -print 2>/dev/null",
            root.display()
        ));
        assert_eq!(
            found,
            "",
            "an unprivileged user can list files under {}",
            root.display()
        );
    }
    let socket = lab.run_root().join("orc.sock").display().to_string();
    let response = as_nobody(&format!("curl -sS --unix-socket {socket} http://orc/_ping"));
    assert!(!response.contains("OK"), "{response}");
    // Knowing the path does not grant access either.
    let known = lab.sh(&lab.data_root(), "find . -name su -perm -4000").ok();
    let known: Vec<&str> = known.lines().collect();
    assert!(!known.is_empty(), "no layer contains the setuid binary");
    for path in known {
        let path = lab.data_root().join(path);
        assert!(
            !as_nobody(&format!("{} ; echo $?", path.display()))
                .trim()
                .ends_with("\n0")
        );
        assert!(as_nobody(&format!("cat {}", path.display())).contains("ermission denied"));
    }
    // The store's other files are not accessible to group or others.
    let find_accessible =
        "find data/images -type f -perm /077 -not -path '*/fs/*' -not -path '*/upper/*'";
    assert_eq!(
        lab.sh(lab.path(), find_accessible).ok(),
        "",
        "found files that other users can access"
    );
    lab.orc_line("rm -f c").ok();
}

/// A new volume is populated from the image only, never from the host.
#[test]
fn volumes_copy_nothing_from_outside() {
    use orc_hostile::entry::{Entry, archive};
    let lab = Lab::with_busybox("volumes");
    let sentinel = Sentinel::new_in(lab.path());
    let outside = sentinel.outside().display().to_string();
    let up = format!("{}{}", "../".repeat(30), &outside[1..]);
    let busybox =
        std::fs::read("/bin/busybox").expect("read /bin/busybox (install busybox-static)");
    let entries = [
        Entry::file("bin/busybox", busybox).mode(0o755),
        Entry::symlink("absolute", outside.clone()),
        Entry::symlink("relative", up),
        Entry::symlink("magic", format!("/proc/self/root{outside}")),
        Entry::file("inside/file", "inside"),
        Entry::symlink("link", "/inside"),
    ];
    let layer = lab.path().join("layer.tar");
    std::fs::write(&layer, archive(&entries)).expect("write the layer");
    for (volume, expected) in [
        ("/absolute", ""),
        ("/relative", ""),
        ("/magic", ""),
        ("/relative/d", ""),
        // The container's own `/etc`, with only the generated files.
        (
            "/../../../../../../../../etc",
            "hostname\nhosts\nresolv.conf\n",
        ),
        ("/link", "file\n"),
        ("/inside/../inside", "file\n"),
    ] {
        let change = format!("VOLUME [\"{volume}\"]");
        let layer = layer.display().to_string();
        let imported = lab.orc(["import", "--change", &change, &layer, "example/volume:1"]);
        if imported.code != 0 {
            continue;
        }
        let output = lab.orc([
            "run",
            "--rm",
            "example/volume:1",
            "/bin/busybox",
            "ls",
            volume,
        ]);
        // Refusing to start is as acceptable as an empty volume.
        assert!(
            output.code != 0 || output.stdout == expected,
            "{volume}: {output}"
        );
        assert!(!output.stdout.contains("set-id"), "{volume}: {output}");
        sentinel.assert_unchanged(volume);
        let leaked = "grep -rl untouched data || true";
        assert_eq!(lab.sh(lab.path(), leaked).ok(), "", "{volume}");
    }
}
