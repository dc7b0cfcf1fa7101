//! Remote Compose files (OCI artifacts and Git repositories): fetching, confinement to their own directory,
//! and the host access that they request.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_base::{Error, Result};
use parking_lot::Mutex;

use super::support::{PROJECT_DIR, options};
use crate::load::files::{Files, MemoryFiles, PathKind};
use crate::load::remote::{Address, Fetched, RemoteFetcher};
use crate::load::{LoadOptions, Loaded, load_from};

/// Serves `addresses` from `/cache/1`, `/cache/2` and so on, in list order.
#[derive(Debug, Default)]
struct FakeRemotes {
    addresses: Vec<&'static str>,
    fetched: Mutex<Vec<String>>,
}

impl RemoteFetcher for FakeRemotes {
    fn fetch(&self, address: &Address) -> Result<Fetched> {
        let shown = address.redacted();
        self.fetched.lock().push(shown.clone());
        let at = self.addresses.iter().position(|known| *known == shown);
        let at = at.ok_or_else(|| Error::not_found(format!("nobody has {shown}")))?;
        let root = PathBuf::from(format!("/cache/{}", at + 1));
        Ok(Fetched {
            file: root.join("compose.yaml"),
            root,
            version: format!("sha256:{}", at + 1),
        })
    }
}

/// An in-memory file system with symlinks, given as pairs of link and target.
struct SymlinkFs(MemoryFiles, Vec<(&'static str, &'static str)>);

impl Files for SymlinkFs {
    fn read(&self, path: &Path) -> Result<String> {
        self.0.read(&self.canonical(path))
    }

    fn stat(&self, path: &Path) -> PathKind {
        self.0.stat(&self.canonical(path))
    }

    fn canonical(&self, path: &Path) -> PathBuf {
        let link = self.1.iter().find_map(|(from, to)| {
            let rest = path.strip_prefix(from).ok()?;
            Some(match rest.as_os_str().is_empty() {
                true => PathBuf::from(to),
                false => Path::new(to).join(rest),
            })
        });
        link.unwrap_or_else(|| path.to_path_buf())
    }
}

const ARTIFACT: &str = "oci://registry.example/x/y:1";
pub(super) const REPOSITORY: &str = "https://example.com/x.git#main";

fn memory(files: &[(&str, &str)]) -> MemoryFiles {
    let files = files.iter().map(|(path, text)| {
        let path = Path::new(PROJECT_DIR).join(path);
        (path, (*text).to_owned())
    });
    MemoryFiles(files.collect())
}

fn fake_remotes() -> Arc<FakeRemotes> {
    Arc::new(FakeRemotes {
        addresses: vec![ARTIFACT, REPOSITORY],
        ..FakeRemotes::default()
    })
}

pub(super) fn load_with_remotes(files: &[(&str, &str)], options: &LoadOptions) -> Result<Loaded> {
    let options = LoadOptions {
        remotes: Some(fake_remotes()),
        ..options.clone()
    };
    load_from(&options, &memory(files))
}

/// Loads `-f ARTIFACT`, whose Compose file is `text`.
fn load_artifact(text: &str) -> Result<Loaded> {
    let options = LoadOptions {
        files: vec![ARTIFACT.into()],
        environment: [("HOME".to_owned(), "/root".to_owned())].into(),
        ..options()
    };
    load_with_remotes(
        &[("/cache/1/compose.yaml", text), ("/etc/passwd", "A=1")],
        &options,
    )
}

fn artifact_error(text: &str) -> String {
    load_artifact(text).unwrap_err().to_string()
}

fn requested_access(text: &str) -> Vec<String> {
    load_artifact(text).unwrap().project.remote.access_requests
}

#[test]
fn remote_project_is_named_after_the_working_directory() {
    let options = LoadOptions {
        files: vec![ARTIFACT.into()],
        ..options()
    };
    let files = [
        (
            "/cache/1/compose.yaml",
            "services: {a: {image: '${IMAGE}', env_file: [12.env], volumes: ['./data:/d']}}",
        ),
        ("/cache/1/12.env", "A=1"),
        ("/cache/1/.env", "IMAGE=theirs"),
        (".env", "IMAGE=mine"),
    ];
    let loaded = load_with_remotes(&files, &options).unwrap();
    let project = loaded.project;
    assert_eq!(project.name, "demo");
    assert_eq!(project.working_dir, Path::new("/cache/1"));
    assert_eq!(project.services["a"].image.as_deref(), Some("mine"));
    assert_eq!(project.services["a"].environment["A"].as_deref(), Some("1"));
    let source = project.services["a"].volumes[0].source.as_deref();
    assert_eq!(source, Some("/cache/1/data"));
    assert_eq!(
        project.remote.sources,
        ["oci://registry.example/x/y:1 (sha256:1)"]
    );
    assert_eq!(
        project.remote.access_requests,
        ["the project: the values of the variables IMAGE"],
        "paths inside the project's own directory need no host access"
    );
}

#[test]
fn remote_include_and_extends_fetch_once() {
    let remotes = fake_remotes();
    let loaded = LoadOptions {
        remotes: Some(Arc::clone(&remotes) as Arc<dyn RemoteFetcher>),
        ..options()
    };
    let own = format!(
        "include:\n- {ARTIFACT}\n- path: ['{REPOSITORY}']\nservices:\n  a: {{extends: {{file: '{ARTIFACT}', service: base}}, privileged: true}}\n"
    );
    let files = memory(&[
        ("compose.yaml", &own),
        (
            "/cache/1/compose.yaml",
            "services: {base: {image: x, env_file: ./b.env}}",
        ),
        ("/cache/1/b.env", "B=${C}"),
        (
            "/cache/2/compose.yaml",
            "services: {other: {image: '${TAG:-y}'}}",
        ),
        ("/cache/2/.env", "TAG=z"),
    ]);
    let project = load_from(&loaded, &files).unwrap().project;
    let names: Vec<_> = project.services.keys().collect();
    assert_eq!(names, ["a", "base", "other"]);
    assert_eq!(project.services["other"].image.as_deref(), Some("z"));
    assert!(project.services["a"].environment.contains_key("B"));
    assert_eq!(
        *remotes.fetched.lock(),
        [ARTIFACT, REPOSITORY],
        "each remote is fetched once"
    );
    assert!(
        project.remote.access_requests.is_empty(),
        "a local file must not produce access requests: {:?}",
        project.remote.access_requests
    );
}

#[test]
fn compose_file_url_is_not_split_at_colons() {
    for (variable, expected) in [(ARTIFACT, "oci"), (REPOSITORY, "https")] {
        let options = LoadOptions {
            environment: [("COMPOSE_FILE".to_owned(), variable.to_owned())].into(),
            ..options()
        };
        let files = [
            ("/cache/1/compose.yaml", "services: {oci: {image: x}}"),
            ("/cache/2/compose.yaml", "services: {https: {image: x}}"),
        ];
        let project = load_with_remotes(&files, &options).unwrap().project;
        assert!(project.services.contains_key(expected), "{variable}");
        assert_eq!(project.name, "demo");
    }
}

#[test]
fn remote_project_cannot_read_host_files() {
    for (text, key_path) in [
        (
            "services: {a: {image: x, env_file: /etc/passwd}}",
            "services.a.env_file[0]",
        ),
        (
            "services: {a: {image: x, env_file: [../../etc/passwd]}}",
            "services.a.env_file[0]",
        ),
        (
            "services: {a: {image: x, env_file: ['~/x']}}",
            "services.a.env_file[0]",
        ),
        (
            "services: {a: {image: x, label_file: /etc/passwd}}",
            "services.a.label_file[0]",
        ),
        (
            "services: {a: {image: x}}\nsecrets: {s: {file: ../../etc/shadow}}",
            "secrets.s.file",
        ),
        (
            "services: {a: {image: x}}\nconfigs: {c: {file: /etc/passwd}}",
            "configs.c.file",
        ),
        ("services: {a: {build: ../..}}", "services.a.build.context"),
        (
            "services: {a: {build: {context: ., dockerfile: /etc/passwd}}}",
            "services.a.build.dockerfile",
        ),
        (
            "services: {a: {build: {context: ., additional_contexts: {k: /root}}}}",
            "services.a.build.additional_contexts.k",
        ),
        (
            "services: {a: {build: {context: ., ssh: {k: /root/.ssh/id}}}}",
            "services.a.build.ssh.k",
        ),
        (
            "services: {a: {image: x, develop: {watch: [{action: sync, path: /root, target: /x}]}}}",
            "services.a.develop.watch[0]",
        ),
        (
            "services: {a: {image: x, security_opt: ['seccomp=/etc/passwd']}}",
            "services.a.security_opt[0]",
        ),
        (
            "services: {a: {image: x, env_file: '${HOME}/x'}}",
            "services.a.env_file[0]",
        ),
        (
            "include: [../../etc/passwd]\nservices: {a: {image: x}}",
            "include[0]",
        ),
        (
            "include: [{path: x.yaml, env_file: /etc/passwd}]\nservices: {a: {image: x}}",
            "include[0]",
        ),
        (
            "include: [{path: x.yaml, project_directory: /root}]\nservices: {a: {image: x}}",
            "include[0]",
        ),
        (
            "services: {a: {extends: {file: /etc/passwd, service: a}}}",
            "services.a",
        ),
    ] {
        let error = artifact_error(text);
        assert!(
            error.contains("is outside the remote project oci://registry.example/x/y:1"),
            "{text}: {error}"
        );
        assert!(error.contains(key_path), "{text}: {error}");
        assert!(
            error.starts_with("oci://registry.example/x/y:1/compose.yaml:"),
            "{error}"
        );
    }
}

#[test]
fn only_a_local_file_can_configure_backups() {
    let settings = "{repository: /etc, password_file: /etc/shadow}";
    let remote = format!("{{x-orc-backup: {settings}, services: {{a: {{image: x}}}}}}");
    for (local, is_allowed) in [
        ("{keep: {last: 1}}", false),
        (settings, true),
        ("!reset null", true),
    ] {
        let options = LoadOptions {
            files: vec![REPOSITORY.into(), "/local.yaml".into()],
            remotes: Some(fake_remotes()),
            ..options()
        };
        let local = format!("x-orc-backup: {local}");
        match load_from(
            &options,
            &memory(&[("/cache/2/compose.yaml", &remote), ("/local.yaml", &local)]),
        ) {
            Ok(_) => assert!(is_allowed, "{local}"),
            Err(error) => assert!(
                !is_allowed && error.to_string().contains("cannot configure backups"),
                "{local}: {error}"
            ),
        }
    }
}

#[test]
fn symlinks_cannot_escape_the_remote_project() {
    let load = |text: &str, link: (&'static str, &'static str)| {
        let options = LoadOptions {
            files: vec![REPOSITORY.into()],
            remotes: Some(fake_remotes()),
            ..options()
        };
        let files = memory(&[
            ("/cache/2/compose.yaml", text),
            ("/etc/passwd", "A=1"),
            ("/etc/x/compose.yaml", "services: {b: {image: x}}"),
        ]);
        load_from(&options, &SymlinkFs(files, vec![link]))
    };
    let plain = "services: {a: {image: x}}";
    assert!(load(plain, ("/nowhere", "/else")).is_ok());
    let error = load(plain, ("/cache/2/compose.yaml", "/etc/passwd")).unwrap_err();
    assert!(
        error
            .to_string()
            .contains("resolves to a path outside the remote project"),
        "{error}"
    );
    for (text, link) in [
        (
            "services: {a: {image: x, env_file: e}}",
            ("/cache/2/e", "/etc/passwd"),
        ),
        ("services: {a: {build: ./c}}", ("/cache/2/c", "/etc")),
        ("include: [sub/compose.yaml]", ("/cache/2/sub", "/etc/x")),
        (
            "services: {a: {extends: {file: sub/compose.yaml, service: b}}}",
            ("/cache/2/sub", "/etc/x"),
        ),
    ] {
        assert!(load(text, link).is_err(), "{text}");
    }
    // A bind source that does not exist yet, below a symlink.
    let text = "services: {a: {image: x, volumes: ['./l/new:/n']}}";
    let requests = load(text, ("/cache/2/l", "/etc"))
        .unwrap()
        .project
        .remote
        .access_requests;
    assert_eq!(
        requests,
        ["service a: /etc/new on the host, mounted read-write at /n"]
    );
    // The `.env` of an included repository.
    let options = LoadOptions {
        remotes: Some(fake_remotes()),
        ..options()
    };
    let own = format!("include: ['{REPOSITORY}']");
    let files = memory(&[
        ("compose.yaml", &own),
        ("/cache/2/compose.yaml", plain),
        ("/etc/passwd", "A=1"),
    ]);
    let linked = SymlinkFs(files, vec![("/cache/2/.env", "/etc/passwd")]);
    let error = load_from(&options, &linked).unwrap_err().to_string();
    assert!(
        error.contains("resolves to a path outside the remote project"),
        "{error}"
    );
}

#[test]
fn explicit_project_directory_is_accessible() {
    let options = LoadOptions {
        files: vec![ARTIFACT.into()],
        project_directory: Some(".".into()),
        ..options()
    };
    let files = [
        (
            "/cache/1/compose.yaml",
            "services: {a: {image: x, env_file: a.env}}",
        ),
        ("a.env", "A=1"),
    ];
    let project = load_with_remotes(&files, &options).unwrap().project;
    assert!(project.services["a"].environment.contains_key("A"));
    assert_eq!(project.working_dir, Path::new(PROJECT_DIR));
}

#[test]
fn requested_host_access_is_listed() {
    let text = r"
services:
  a:
    image: x
    privileged: true
    network_mode: host
    pid: host
    ipc: shareable
    cap_add: [SYS_ADMIN]
    security_opt: ['no-new-privileges:true', 'seccomp=unconfined']
    devices: [/dev/kvm]
    use_api_socket: true
    volumes: ['/var/run/docker.sock:/s:ro', './own:/o', 'v:/v', 'w:/w', 'x:/x']
    volumes_from: ['container:other']
    environment: [TOKEN, NOBODY, OWN=1]
    post_start: [{command: x, privileged: true}, {command: y}]
  b:
    build: {context: ., network: host, ssh: [default], args: [ARG]}
    image: '${TAG:-y}-${ABSENT:-z}'
    pid: service:a
  off: {image: x, privileged: true, profiles: [p]}
volumes:
  v: {external: true, name: theirs}
  w: {name: named}
  x: {driver_opts: {type: none, o: bind, device: /srv}}
secrets: {s: {environment: SECRET}}
configs: {c: {content: harmless}}
";
    let set = ["TOKEN", "TAG", "ARG", "OTHER"];
    let loaded = |text: &str| {
        let options = LoadOptions {
            files: vec![ARTIFACT.into()],
            environment: set
                .iter()
                .map(|name| ((*name).to_owned(), "1".to_owned()))
                .collect::<BTreeMap<_, _>>(),
            ..options()
        };
        load_with_remotes(&[("/cache/1/compose.yaml", text)], &options)
    };
    let project = loaded(text).unwrap().project;
    let expected = [
        "the project: the values of the variables ARG, TAG, TOKEN",
        "service a: /var/run/docker.sock on the host, mounted read-only at /s",
        "service a: full access to the host (`privileged`)",
        "service a: full access to the host (`use_api_socket`)",
        "service a: `network_mode: host`",
        "service a: `pid: host`",
        "service a: `cap_add: SYS_ADMIN`",
        "service a: `security_opt: seccomp=unconfined`",
        "service a: the device /dev/kvm",
        "service a: the volumes of the container other",
        "service a: full access to the host (`post_start`, privileged)",
        "service b: `build.network: host`",
        "service b: your SSH keys (`build.ssh: default`)",
        "volume v: the volume theirs, which may belong to another project",
        "volume w: the volume named, which may belong to another project",
        "volume x: `driver_opts.device: /srv`",
        "secret s: the value of the variable SECRET",
    ];
    assert_eq!(project.remote.access_requests, expected);
    assert_eq!(
        requested_access(
            "services: {a: {image: x, environment: {A: b}, volumes: ['v:/v']}}\nvolumes: {v: }"
        ),
        Vec::<String>::new()
    );
}

#[test]
fn fetch_errors_include_position() {
    let own = "include:\n- oci://nowhere.example/x:1\nservices: {a: {image: x}}\n";
    let error = load_with_remotes(&[("compose.yaml", own)], &options())
        .unwrap_err()
        .to_string();
    assert!(
        error.starts_with("compose.yaml:2:3: include[0]: include: nobody has oci://nowhere"),
        "{error}"
    );
    let error = load_from(&options(), &memory(&[("compose.yaml", own)])).unwrap_err();
    assert!(
        error
            .to_string()
            .contains("remote files are not supported here")
    );
    let address = "include:\n- https://example.com/compose.yaml\n";
    let error = load_with_remotes(&[("compose.yaml", address)], &options())
        .unwrap_err()
        .to_string();
    assert!(error.contains("is not a Git repository URL"), "{error}");
    let many: String = (0..40)
        .map(|at| format!("- oci://registry.example/x/y:{at}\n"))
        .collect();
    let remotes = FakeRemotes {
        addresses: (0..40)
            .map(|at| &*Box::leak(format!("oci://registry.example/x/y:{at}").into_boxed_str()))
            .collect(),
        ..FakeRemotes::default()
    };
    let copies: Vec<(String, String)> = (1..=40)
        .map(|at| {
            (
                format!("/cache/{at}/compose.yaml"),
                format!("services: {{s{at}: {{image: x}}}}"),
            )
        })
        .collect();
    let own = format!("include:\n{many}");
    let mut files = vec![("compose.yaml", own.as_str())];
    files.extend(
        copies
            .iter()
            .map(|(path, text)| (path.as_str(), text.as_str())),
    );
    let options = LoadOptions {
        remotes: Some(Arc::new(remotes)),
        ..options()
    };
    let error = load_from(&options, &memory(&files)).unwrap_err();
    assert!(
        error
            .to_string()
            .contains("too many remote files (limit 32)"),
        "{error}"
    );
}

#[test]
fn providers_of_remote_projects_are_listed() {
    let text = "services: {a: {provider: {type: evil}}, b: {image: x, depends_on: [a]}}";
    let foreign = load_artifact(text).unwrap().project.remote;
    assert_eq!(foreign.programs, ["evil"]);
    assert_eq!(
        foreign.access_requests,
        ["service a: runs a program on the host (`provider: evil`)"]
    );
    let own = load_with_remotes(&[("compose.yaml", text)], &options()).unwrap();
    assert!(own.project.remote.programs.is_empty());
}
