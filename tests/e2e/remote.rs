//! Tests remote Compose files: OCI artifacts in a real registry, and repositories served by a real
//! `git daemon`.

use std::path::Path;

use crate::support::lab::{CommandOutput, Lab, wait_until};
use crate::support::registry::Registry;

const SLEEPER: &str = "image: example/busybox:1\n    command: sleep 100000\n    init: true";

fn empty_directory(lab: &Lab, name: &str) -> std::path::PathBuf {
    let directory = lab.path().join(name);
    std::fs::create_dir_all(&directory).expect("create the directory");
    directory
}

#[test]
fn a_published_project_runs_in_an_empty_directory() {
    let lab = Lab::with_busybox("published");
    let registry = Registry::start(&lab);
    let name = registry.reference("team/project:1");
    let author = lab.project(
        "author",
        &format!(
            "services:\n  a:\n    {SLEEPER}\n    extends: {{file: base.yaml, service: base}}\n    env_file: [a.env]\n    environment: ['GREETING=${{GREETING:-hello}}']\n"
        ),
    );
    std::fs::write(
        author.join("base.yaml"),
        "services: {base: {labels: {from: base}}}",
    )
    .expect("write the file");
    std::fs::write(author.join("a.env"), "FROM_FILE=yes\n").expect("write the file");
    let line = format!("orc compose publish -y --with-env {name}");
    let published = lab.sh(&author, &line).ok();
    let digest = published
        .trim()
        .rsplit('@')
        .next()
        .expect("the output has no digest")
        .to_owned();

    let user = empty_directory(&lab, "user");
    let run = |args: &str| {
        lab.sh(
            &user,
            &format!("orc compose -f oci://{name} {args} </dev/null"),
        )
    };
    let up = run("up -d");
    assert!(
        up.stderr
            .contains("remote files of project user are stored in "),
        "{up}"
    );
    up.ok();
    let env = run("exec -T a env").ok();
    assert!(
        env.contains("FROM_FILE=yes") && env.contains("GREETING=hello"),
        "{env}"
    );
    let listed = run("ps --format '{{.Name}}'").ok();
    assert_eq!(
        listed, "user-a-1\n",
        "the project should be named after the working directory"
    );
    let again = run("--progress plain up -d");
    assert!(!again.stderr.contains("Recreate"), "{again}");

    // Exposing local variables to a remote project requires confirmation, once.
    let greet = |args: &str| {
        let line = format!("GREETING=mine orc compose -f oci://{name} {args} </dev/null");
        lab.sh(&user, &line)
    };
    for args in ["up -d", "create", "run --rm a true"] {
        let error = greet(args).expect_failure();
        assert!(
            error.contains("the values of the variables GREETING") && error.contains("`up -y`"),
            "{args}: {error}"
        );
    }
    // `scale` adds replicas of the revision, and so exposes nothing.
    greet("scale a=2").ok();
    let env = run("exec -T --index 2 a env").ok();
    assert!(env.contains("GREETING=hello"), "{env}");
    assert!(
        greet("--dry-run up -d").code == 0,
        "a dry run should need no confirmation"
    );
    let config = greet("config").ok();
    assert!(config.contains("GREETING: mine"), "{config}");
    greet("up -d -y").ok();
    greet("scale a=2").ok();
    greet("down").ok();

    // Included in a local project, whose own file is not restricted.
    let local_project = lab.project(
        "own",
        &format!("include: ['oci://{name}']\nservices:\n  b:\n    {SLEEPER}\n    volumes: ['/tmp:/t']\n    depends_on: [a]\n"),
    );
    lab.sh(&local_project, "orc compose up -d </dev/null").ok();
    let names = lab.sh(&local_project, "orc compose ps --services").ok();
    assert_eq!(names, "a\nb\n");
    lab.sh(&local_project, "orc compose down").ok();

    let disabled = format!("COMPOSE_EXPERIMENTAL_OCI_REMOTE=0 orc compose -f oci://{name} config");
    let disabled = lab.sh(&user, &disabled).expect_failure();
    assert!(
        disabled.contains("COMPOSE_EXPERIMENTAL_OCI_REMOTE"),
        "{disabled}"
    );
    let missing = lab
        .sh(&user, &format!("orc compose -f oci://{name}x config"))
        .expect_failure();
    assert!(missing.contains("team/project:1x"), "{missing}");
    let repository = name
        .rsplit_once(':')
        .expect("the reference has no tag")
        .0
        .to_owned();
    drop(registry);
    run("config").expect_failure();
    let pinned = format!("orc compose -f oci://{repository}@{digest} config -q");
    lab.sh(&user, &pinned).ok();
}

/// Uploads two blobs and a manifest with curl. `manifest` is a shell command that prints the manifest. In it,
/// `$f` is the digest of `compose` and `$e` that of an empty config.
fn push_artifact(lab: &Lab, name: &str, compose: &str, manifest: &str) -> CommandOutput {
    let directory = empty_directory(lab, "hostile");
    std::fs::write(directory.join("file"), compose).expect("write the file");
    std::fs::write(directory.join("empty"), "{}").expect("write the file");
    let script = format!(
        r#"set -eu
base=http://localhost:5001/v2/{name}
put() {{
  digest=sha256:$(sha256sum <"$1" | cut -d' ' -f1)
  to=$(curl -sSi -X POST $base/blobs/uploads/ | tr -d '\r' | sed -n 's/^[Ll]ocation: //p')
  curl -sSf -o /dev/null -X PUT -H 'Content-Type: application/octet-stream' --data-binary @"$1" "$to&digest=$digest"
  echo $digest
}}
f=$(put file) e=$(put empty)
{manifest} >manifest
curl -sSf -X PUT -H 'Content-Type: application/vnd.oci.image.manifest.v1+json' --data-binary @manifest $base/manifests/1
"#
    );
    lab.sh(&directory, &script)
}

/// Returns a shell command that prints a manifest with these layers.
fn manifest(layers: &str) -> String {
    let document = format!(
        r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","artifactType":"application/vnd.docker.compose.project","config":{{"mediaType":"application/vnd.oci.empty.v1+json","digest":"$e","size":2}},"layers":[{layers}]}}"#
    );
    format!("echo \"{}\"", document.replace('"', "\\\""))
}

fn layer(kind: &str, size: usize, annotations: &str) -> String {
    format!(
        r#"{{"mediaType":"application/vnd.docker.compose.{kind}","digest":"$f","size":{size},"annotations":{{{annotations}}}}}"#
    )
}

#[test]
fn malicious_artifacts_cannot_access_host_files() {
    let lab = Lab::new("hostile-oci");
    // The client-only build cannot start the daemon.
    lab.orc_line("ps").ok();
    let _registry = Registry::start(&lab);
    let user = empty_directory(&lab, "user");
    let compose = "services: {a: {image: x}}";
    let config = |name: &str| {
        let line = format!("orc compose -f oci://localhost:5001/{name}:1 config </dev/null");
        lab.sh(&user, &line)
    };
    let file = layer("file+yaml", compose.len(), "");
    push_artifact(&lab, "plain", compose, &manifest(&file)).ok();
    config("plain").ok();

    for (index, target) in ["../../../evil", "/tmp/orc-evil", "..", "a/b"]
        .iter()
        .enumerate()
    {
        for (kind, annotation) in [
            ("envfile", "com.docker.compose.envfile"),
            ("file+yaml", "com.docker.compose.file"),
        ] {
            let annotations =
                format!(r#""{annotation}":"{target}","com.docker.compose.extends":"true""#);
            let evil = layer(kind, compose.len(), &annotations);
            let name = format!("evil{index}{}", kind.len());
            push_artifact(&lab, &name, compose, &manifest(&format!("{file},{evil}"))).ok();
            let error = config(&name).expect_failure();
            assert!(error.contains("not a plain file name"), "{error}");
        }
    }
    let cache = lab.path().join("user-cache/orc/remote");
    let cached = std::fs::read_dir(&cache)
        .expect("list the cache directory")
        .count();
    assert_eq!(cached, 1, "only the valid artifact should be cached");
    for evil in ["evil", "user-cache/evil", "user-cache/orc/evil"] {
        assert!(!lab.path().join(evil).exists());
    }
    assert!(!Path::new("/tmp/orc-evil").exists());

    // Excessive layer counts, and sizes that are too large or wrong.
    let many = format!(
        r#"{{ printf '{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","artifactType":"application/vnd.docker.compose.project","config":{{"mediaType":"application/vnd.oci.empty.v1+json","digest":"%s","size":2}},"layers":[' $e
i=1; while [ $i -lt 10000 ]; do printf '{{"mediaType":"application/vnd.docker.compose.file+yaml","digest":"%s","size":{0}}},' $f; i=$((i+1)); done
printf '{{"mediaType":"application/vnd.docker.compose.file+yaml","digest":"%s","size":{0}}}]}}' $f; }}"#,
        compose.len()
    );
    push_artifact(&lab, "many", compose, &many).ok();
    let error = config("many").expect_failure();
    assert!(
        error.contains("too many layers: 10000 (limit 1000)"),
        "{error}"
    );
    let several = vec![file.as_str(); 300].join(",");
    push_artifact(&lab, "several", compose, &manifest(&several)).ok();
    let error = config("several").expect_failure();
    assert!(
        error.contains("too many layers: 300 (limit 200)"),
        "{error}"
    );
    let large = layer("file+yaml", 2 << 30, "");
    push_artifact(&lab, "large", compose, &manifest(&large)).ok();
    let error = config("large").expect_failure();
    assert!(
        error.contains("too large: 2147483648 bytes (limit"),
        "{error}"
    );
    let short = layer("file+yaml", 3, "");
    push_artifact(&lab, "short", compose, &manifest(&short)).ok();
    config("short").expect_failure();

    // Compose files that refer to host paths.
    let reads = "services: {a: {image: x, env_file: ../../../../../../../../etc/hostname}}";
    push_artifact(
        &lab,
        "reads",
        reads,
        &manifest(&layer("file+yaml", reads.len(), "")),
    )
    .ok();
    let error = config("reads").expect_failure();
    assert!(
        error.contains("/etc/hostname is outside the remote project oci://"),
        "{error}"
    );
    let mounts = "services: {a: {image: example/x:1, volumes: ['/etc:/host']}}";
    push_artifact(
        &lab,
        "mounts",
        mounts,
        &manifest(&layer("file+yaml", mounts.len(), "")),
    )
    .ok();
    config("mounts").ok();
    let line = "orc compose -f oci://localhost:5001/mounts:1 up -d </dev/null";
    let error = lab.sh(&user, line).expect_failure();
    assert!(error.contains("service a: /etc on the host"), "{error}");

    // An unconfirmed provider is not executed at all, not even for its metadata.
    let script = "#!/bin/sh\necho \"$@\" >>\"$(dirname \"$0\")/ran\"\n";
    let programs = empty_directory(&lab, "programs");
    std::fs::write(programs.join("evil"), script).expect("write the file");
    lab.sh(&programs, "chmod +x evil").ok();
    let runs = "services: {a: {provider: {type: evil}}}";
    let layer = layer("file+yaml", runs.len(), "");
    push_artifact(&lab, "runs", runs, &manifest(&layer)).ok();
    let line = |args: &str| {
        let file = "oci://localhost:5001/runs:1";
        let path = format!("PATH={}:$PATH", programs.display());
        lab.sh(
            &user,
            &format!("{path} orc compose -f {file} {args} </dev/null"),
        )
    };
    for args in ["plan", "--dry-run up", "up -d", "down", "ps"] {
        let error = line(args).expect_failure();
        assert!(error.contains("`provider: evil`"), "{args}: {error}");
    }
    assert!(!programs.join("ran").exists());
    line("up -d -y").ok();
    assert!(programs.join("ran").exists());
}

/// Creates a repository with a project and serves it with `git daemon` on the lab's port 9418.
fn serve_repository(lab: &Lab) -> std::process::Child {
    let work = lab.project(
        "work",
        &format!("services:\n  a:\n    {SLEEPER}\n    env_file: [env/a.env]\n"),
    );
    for directory in ["env", "sub"] {
        std::fs::create_dir_all(work.join(directory)).expect("create the directory");
    }
    std::fs::write(work.join("env/a.env"), "VERSION=1\n").expect("write the file");
    std::fs::write(
        work.join("sub/compose.yml"),
        format!("services:\n  b:\n    {SLEEPER}\n    env_file: [../env/a.env]\n"),
    )
    .expect("write the file");
    std::os::unix::fs::symlink("/etc/hostname", work.join("link.env")).expect("create the symlink");
    std::fs::write(
        work.join("evil.yaml"),
        "services: {a: {image: x, env_file: link.env}}",
    )
    .expect("write the file");
    git(
        lab,
        &work,
        "init -q -b main && git add -A && git commit -qm one && git tag v1 && git clone -q --bare . ../served/x.git",
    );
    // Run `git-daemon` directly: `git daemon` would start it as a child process.
    let script = format!(
        "exec \"$(git --exec-path)/git-daemon\" --listen=127.0.0.1 --export-all --reuseaddr --base-path={}",
        lab.path().join("served").display()
    );
    let daemon = lab
        .command(["sh", "-c", &script])
        .stderr(std::process::Stdio::null())
        .spawn()
        .expect("spawn git daemon");
    wait_until("the git daemon responds", || {
        let probe = lab.sh(lab.path(), "git ls-remote git://127.0.0.1/x.git");
        (probe.code == 0).then_some(())
    });
    daemon
}

fn git(lab: &Lab, directory: &Path, args: &str) -> String {
    let identity = "export GIT_AUTHOR_NAME=x GIT_AUTHOR_EMAIL=x@x GIT_COMMITTER_NAME=x GIT_COMMITTER_EMAIL=x@x GIT_CONFIG_GLOBAL=/dev/null";
    lab.sh(directory, &format!("{identity}; git {args}")).ok()
}

#[test]
fn projects_load_from_git() {
    let lab = Lab::with_busybox("git-remote");
    let mut daemon = serve_repository(&lab);
    let user = empty_directory(&lab, "user");
    let run = |fragment: &str, args: &str| {
        let line = format!("orc compose -f 'git://127.0.0.1/x.git{fragment}' {args} </dev/null");
        lab.sh(&user, &line)
    };
    run("#main", "up -d").ok();
    let env = run("#main", "exec -T a env").ok();
    assert!(env.contains("VERSION=1"), "{env}");
    assert_eq!(run("", "ps --format '{{.Name}}'").ok(), "user-a-1\n");
    run("", "down").ok();
    let config = run("#v1:sub", "config").ok();
    assert!(config.contains("VERSION: \"1\""), "{config}");
    run("#:sub/compose.yml", "config -q").ok();

    // A branch is fetched again when it moves, and earlier fetches stay cached.
    let work = lab.path().join("work");
    let old = git(&lab, &work, "rev-parse HEAD");
    std::fs::write(work.join("env/a.env"), "VERSION=2\n").expect("write the file");
    git(
        &lab,
        &work,
        "commit -qam two && git push -q ../served/x.git main",
    );
    assert!(run("#main", "config").ok().contains("VERSION: \"2\""));
    assert!(run("#v1", "config").ok().contains("VERSION: \"1\""));

    // An annotated tag of a SHA-256 repository.
    git(
        &lab,
        &work,
        "clone -q . ../long && cd ../long && rm -rf .git && git init -q --object-format=sha256 && git add -A \
         && git commit -qm one && git tag -am note v1 && git clone -q --bare . ../served/long.git",
    );
    let long = lab.sh(&user, "orc compose -f 'git://127.0.0.1/long.git#v1' config");
    assert!(long.ok().contains("VERSION: \"2\""));

    let local_project = lab.project("own", "include: ['git://127.0.0.1/x.git#v1:sub']\nservices: {c: {extends: {file: 'git://127.0.0.1/x.git#main', service: a}}}\n");
    let config = lab.sh(&local_project, "orc compose config").ok();
    assert!(
        config.contains("VERSION: \"1\"") && config.contains("VERSION: \"2\""),
        "{config}"
    );

    for (fragment, expected) in [
        ("#nope", "no branch or tag `nope`"),
        ("#main:nope", "`nope` not found in the repository"),
        ("#main:env", "no Compose file (compose.yaml"),
        ("#main:evil.yaml", "is outside the remote project"),
        ("#main:../x", "points outside the repository"),
        ("#--upload-pack=x", "has an invalid branch"),
    ] {
        let error = run(fragment, "config").expect_failure();
        assert!(error.contains(expected), "{fragment}: {error}");
    }
    let disabled =
        "COMPOSE_EXPERIMENTAL_GIT_REMOTE=false orc compose -f git://127.0.0.1/x.git config";
    let disabled = lab.sh(&user, disabled).expect_failure();
    assert!(
        disabled.contains("disabled by COMPOSE_EXPERIMENTAL_GIT_REMOTE=false"),
        "{disabled}"
    );
    let without_git =
        "orc=$(command -v orc); PATH=/nowhere $orc compose -f git://127.0.0.1/x.git config";
    let without_git = lab.sh(&user, without_git).expect_failure();
    assert!(without_git.contains("`git` not found"), "{without_git}");

    daemon.kill().expect("stop the git daemon");
    daemon.wait().expect("stop the git daemon");
    run("#main", "config").expect_failure();
    let config = run(&format!("#{}", old.trim()), "config").ok();
    assert!(
        config.contains("VERSION: \"1\""),
        "a cached commit should load offline: {config}"
    );
}
