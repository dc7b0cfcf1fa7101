//! Tests `orc registry`, logins, mirrors and image archives, with the real `docker` and `skopeo`.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command};

use crate::support::lab::{CommandOutput, Lab, run, wait_until};
use crate::support::registry::Registry;

/// An `orc registry serve` process, killed on drop.
struct RegistryServer {
    process: Child,
    address: String,
}

impl RegistryServer {
    fn start(lab: &Lab, args: &[&str]) -> Self {
        let command = ["orc", "registry", "serve"].iter().chain(args);
        let mut process = lab.spawn(command);
        let mut address = String::new();
        let out = process.stdout.as_mut().expect("stdout is piped");
        BufReader::new(out)
            .read_line(&mut address)
            .expect("read the registry's address");
        if address.is_empty() {
            let mut output = String::new();
            let mut err = process.stderr.take().expect("stderr is piped");
            let _ = err.read_to_string(&mut output);
            panic!("`orc registry serve` failed: {output}");
        }
        Self {
            process,
            address: address.trim().to_owned(),
        }
    }
}

impl Drop for RegistryServer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Runs `skopeo` with a signature policy that accepts any image.
fn skopeo(lab: &Lab, args: &[&str]) -> CommandOutput {
    let policy = lab.path().join("policy.json");
    let text = r#"{"default":[{"type":"insecureAcceptAnything"}]}"#;
    std::fs::write(&policy, text).expect("write the file");
    let policy = policy.display().to_string();
    let command = ["skopeo", "--policy", &policy];
    lab.exec(command.iter().chain(args))
}

fn image_id(lab: &Lab, image: &str) -> String {
    lab.orc(["image", "inspect", "-f", "{{.Id}}", image]).ok()
}

#[test]
fn push_and_pull_with_built_in_registry() {
    let lab = Lab::with_busybox("served");
    let expected = image_id(&lab, "example/busybox:1");
    let server = RegistryServer::start(&lab, &["--writable", "--listen", "localhost:5000"]);
    assert_eq!(server.address, "127.0.0.1:5000");
    let name = "localhost:5000/b";
    lab.orc(["tag", "example/busybox:1", name]).ok();
    lab.orc(["push", name]).ok();
    lab.orc(["rmi", "-f", name]).ok();
    lab.orc(["pull", name]).ok();
    assert_eq!(image_id(&lab, name), expected);
    // The same with Docker's CLI.
    lab.docker("tag example/busybox:1 localhost:5000/d:2").ok();
    lab.docker("push localhost:5000/d:2").ok();
    lab.docker("rmi localhost:5000/d:2").ok();
    lab.docker("pull localhost:5000/d:2").ok();
    assert_eq!(
        lab.orc(["registry", "tags", "localhost:5000/d"]).ok(),
        "2\n"
    );
    let names = lab
        .orc(["images", "--format", "{{.Repository}}:{{.Tag}}"])
        .ok();
    assert!(names.contains("registry.orc.internal/d:2"), "{names}");
    drop(server);
    wait_until("the registry has stopped listening", || {
        (lab.http("http://localhost:5000/v2/").code != 0).then_some(())
    });
}

#[test]
fn skopeo_copies_from_and_to_the_built_in_registry() {
    let lab = Lab::with_busybox("skopeo");
    let server = RegistryServer::start(&lab, &["--writable", "--listen", "127.0.0.1:0"]);
    let name = |image: &str| format!("docker://{}/{image}", server.address);
    let inspected = skopeo(
        &lab,
        &["inspect", "--tls-verify=false", &name("example/busybox:1")],
    )
    .ok();
    let inspected: serde_json::Value = serde_json::from_str(&inspected).expect("JSON");
    assert_eq!(inspected["RepoTags"], serde_json::json!(["1"]));
    let directory = lab.path().join("copied").display().to_string();
    let to = format!("dir:{directory}");
    skopeo(
        &lab,
        &[
            "copy",
            "--src-tls-verify=false",
            &name("example/busybox:1"),
            &to,
        ],
    )
    .ok();
    skopeo(
        &lab,
        &[
            "copy",
            "--dest-tls-verify=false",
            &to,
            &name("from/skopeo:3"),
        ],
    )
    .ok();
    assert_eq!(
        image_id(&lab, "registry.orc.internal/from/skopeo:3"),
        image_id(&lab, "example/busybox:1")
    );
    lab.orc(["run", "--rm", "registry.orc.internal/from/skopeo:3", "true"])
        .ok();
    // Repeat with a different compression and Docker's v2s2 manifest format.
    let plain = format!("dir:{}", lab.path().join("plain").display());
    let unpack = [
        "copy",
        "--src-tls-verify=false",
        "--dest-decompress",
        &name("example/busybox:1"),
        &plain,
    ];
    skopeo(&lab, &unpack).ok();
    // Use a new registry address, because `skopeo` caches each layer's compression per registry.
    let server = RegistryServer::start(&lab, &["--writable", "--listen", "127.0.0.1:0"]);
    let name = |image: &str| format!("docker://{}/{image}", server.address);
    let copy_v2s2 = [
        "copy",
        "--dest-tls-verify=false",
        "--format",
        "v2s2",
        &plain,
        &name("from/skopeo:docker"),
    ];
    skopeo(&lab, &copy_v2s2).ok();
    skopeo(
        &lab,
        &["delete", "--tls-verify=false", &name("from/skopeo:docker")],
    )
    .ok();
    let gone = lab.orc([
        "image",
        "inspect",
        "registry.orc.internal/from/skopeo:docker",
    ]);
    gone.expect_failure();
    // Images that were not pushed to this registry cannot be deleted through it.
    skopeo(
        &lab,
        &["delete", "--tls-verify=false", &name("example/busybox:1")],
    )
    .expect_failure();
    image_id(&lab, "example/busybox:1");
}

#[test]
fn read_only_registry_rejects_push() {
    let lab = Lab::with_busybox("servedro");
    let server = RegistryServer::start(&lab, &["--listen", "0"]);
    let name = format!("{}/x:1", server.address);
    lab.orc(["tag", "example/busybox:1", &name]).ok();
    let text = lab.orc(["push", &name]).expect_failure();
    assert!(text.contains("--writable"), "{text}");
    let catalog = lab
        .http(&format!("http://{}/v2/_catalog", server.address))
        .ok();
    assert_eq!(catalog, r#"{"repositories":["example/busybox"]}"#);
}

#[test]
fn only_users_of_the_socket_are_served() {
    let lab = Lab::with_busybox("servedusers");
    let servers =
        ["127.0.0.1:0", "[::1]:0"].map(|listen| RegistryServer::start(&lab, &["--listen", listen]));
    lab.sh(lab.path(), "chgrp 4242 $ORC_RUN_ROOT/orc.sock").ok();
    for server in &servers {
        for (credentials, status) in [
            ("--reuid 0 --clear-groups", "200"),
            ("--reuid 4000 --regid 4000 --clear-groups", "403"),
            ("--reuid 4000 --regid 4000 --groups 7,8", "403"),
            ("--reuid 4000 --regid 4000 --groups 7,4242", "200"),
            ("--reuid 4000 --regid 4242 --clear-groups", "200"),
        ] {
            let script = format!(
                "setpriv {credentials} curl -qgs -m 20 -o /dev/null -w '%{{http_code}}' http://{}/v2/example/busybox/manifests/1",
                server.address
            );
            assert_eq!(lab.sh(lab.path(), &script).ok(), status, "{script}");
        }
    }
}

#[test]
fn non_loopback_address_requires_mutual_tls() {
    let lab = Lab::new("servedopen");
    for args in [
        &["--listen", "0.0.0.0:5000"][..],
        &["--listen", ":5000", "--writable"],
    ] {
        let text = lab
            .orc(["registry", "serve"].iter().chain(args))
            .expect_failure();
        assert!(text.contains("--client-ca"), "{text}");
    }
    let error = lab
        .orc(["registry", "serve", "--tls-cert", "/none"])
        .expect_failure();
    assert!(error.contains("--tls-key"), "{error}");
    let text = lab
        .orc([
            "registry",
            "serve",
            "--tls-cert",
            "/none",
            "--tls-key",
            "/none",
        ])
        .expect_failure();
    assert!(text.contains("/none"), "{text}");
}

/// Connects two hosts with a veth pair, as 10.99.0.1 and 10.99.0.2.
fn connect(one: &Lab, two: &Lab) {
    let namespaces = (one.namespace(), two.namespace());
    run(Command::new("ip").args([
        "link",
        "add",
        "wire",
        "netns",
        namespaces.0,
        "type",
        "veth",
        "peer",
        "name",
        "wire",
        "netns",
        namespaces.1,
    ]))
    .ok();
    for (lab, address) in [(one, "10.99.0.1/24"), (two, "10.99.0.2/24")] {
        lab.exec(["ip", "address", "add", address, "dev", "wire"])
            .ok();
        lab.exec(["ip", "link", "set", "wire", "up"]).ok();
    }
}

/// Generates a CA, a server certificate for 10.99.0.1 and a client certificate.
const CERTIFICATES: &str = r#"
set -e
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=ca -keyout ca.key -out ca.pem
for who in server client; do
  openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$who -keyout $who.key -out $who.csr
  printf 'subjectAltName=IP:10.99.0.1\nextendedKeyUsage=%sAuth\nbasicConstraints=CA:FALSE\n' $who > $who.ext
  openssl x509 -req -in $who.csr -CA ca.pem -CAkey ca.key -CAcreateserial -days 2 -extfile $who.ext -out $who.pem
done
"#;

#[test]
fn one_host_seeds_another_over_mutual_tls() {
    let (from, to) = (Lab::with_busybox("seedfrom"), Lab::new("seedto"));
    connect(&from, &to);
    from.sh(from.path(), CERTIFICATES).ok();
    let file = |name: &str| from.path().join(name).display().to_string();
    let server = RegistryServer::start(
        &from,
        &[
            "--listen",
            "10.99.0.1:5000",
            "--tls-cert",
            &file("server.pem"),
            "--tls-key",
            &file("server.key"),
            "--client-ca",
            &file("ca.pem"),
        ],
    );
    let name = "10.99.0.1:5000/example/busybox:1";
    // A client that does not trust the CA or has no certificate is rejected.
    let untrusted = to.orc(["pull", name]).expect_failure();
    assert!(untrusted.contains("untrusted certificate"), "{untrusted}");
    let without_certificate = to.exec([
        "curl",
        "-sS",
        "--max-time",
        "5",
        "--cacert",
        &file("ca.pem"),
        "https://10.99.0.1:5000/v2/",
    ]);
    without_certificate.expect_failure();
    let run_with_registries = |registries: &str, rest: &[&str]| {
        let path = to.path().join("registries.json");
        std::fs::write(&path, registries).expect("write the file");
        let mut command = vec![
            "orc".to_owned(),
            "--registries".into(),
            path.display().to_string(),
        ];
        command.extend(rest.iter().map(|word| (*word).to_owned()));
        to.orc(["daemon", "stop"]);
        to.exec(&command)
    };
    let trusted = format!(
        r#"{{"registries": {{"10.99.0.1:5000": {{"certificates": ["{}"],
             "clientCertificate": "{}", "clientKey": "{}"}}}}}}"#,
        file("ca.pem"),
        file("client.pem"),
        file("client.key")
    );
    run_with_registries(&trusted, &["pull", name]).ok();
    assert_eq!(image_id(&to, name), image_id(&from, "example/busybox:1"));
    // As a mirror of another registry, it serves its local images from that registry.
    let mirror = trusted.replacen(
        "{\"registries\": {",
        "{\"registries\": {\"docker.io\": {\"mirrors\": [\"https://10.99.0.1:5000\"]},",
        1,
    );
    run_with_registries(&mirror, &["pull", "example/busybox:1"]).ok();
    to.orc(["run", "--rm", "example/busybox:1", "true"]).ok();
    let error = run_with_registries(
        r#"{"registries": {"x.example": {"mirors": []}}}"#,
        &["images"],
    )
    .expect_failure();
    assert!(
        error.contains("registries.json:1:") && error.contains("mirors"),
        "{error}"
    );
    drop(server);
}

/// Archive formats, each with the `skopeo` command that creates it from a `dir:` image.
const ARCHIVES: [(&str, &str); 5] = [
    (
        "docker-archive",
        "skopeo copy dir:image docker-archive:out.tar:example/from:1",
    ),
    (
        "oci-archive",
        "skopeo copy --format oci dir:image oci-archive:out.tar:example/from:1",
    ),
    (
        "oci",
        "skopeo copy --format oci dir:image oci:layout:example/from:1 && tar -C layout -cf out.tar .",
    ),
    (
        "oci with zstd",
        "skopeo copy --format oci --dest-compress --dest-compress-format zstd dir:image oci:layout:example/from:1 && tar -C layout -cf out.tar .",
    ),
    (
        "docker-archive in gzip",
        "skopeo copy dir:image docker-archive:out.tar:example/from:1 && gzip out.tar && mv out.tar.gz out.tar",
    ),
];

#[test]
fn archives_of_skopeo_are_loaded() {
    let lab = Lab::with_busybox("archives");
    let server = RegistryServer::start(&lab, &["--listen", "0"]);
    let expected = lab
        .orc([
            "image",
            "inspect",
            "-f",
            "{{json .RootFS.Layers}}",
            "example/busybox:1",
        ])
        .ok();
    for (number, (kind, script)) in ARCHIVES.iter().enumerate() {
        let directory = lab.path().join(format!("archive{number}"));
        std::fs::create_dir(&directory).expect("create the directory");
        let from = format!("docker://{}/example/busybox:1", server.address);
        let image = format!("dir:{}", directory.join("image").display());
        let unpack = [
            "copy",
            "--src-tls-verify=false",
            "--dest-decompress",
            &from,
            &image,
        ];
        skopeo(&lab, &unpack).ok();
        let policy = format!("skopeo --policy {}/policy.json", lab.path().display());
        lab.sh(&directory, &script.replacen("skopeo", &policy, 1))
            .ok();
        let archive = directory.join("out.tar").display().to_string();
        let output = lab.orc(["load", "-i", &archive]).ok();
        assert!(output.contains("example/from:1"), "{kind}: {output}");
        let found = lab
            .orc([
                "image",
                "inspect",
                "-f",
                "{{json .RootFS.Layers}}",
                "example/from:1",
            ])
            .ok();
        assert_eq!(found, expected, "{kind}");
        lab.orc(["run", "--rm", "example/from:1", "true"]).ok();
        lab.orc(["rmi", "example/from:1"]).ok();
    }
}

#[test]
fn skopeo_reads_saved_archive_in_both_formats() {
    let lab = Lab::with_busybox("saved");
    let archive = lab.path().join("saved.tar").display().to_string();
    lab.orc(["save", "-o", &archive, "example/busybox:1"]).ok();
    for (kind, source) in [
        ("docker", format!("docker-archive:{archive}")),
        ("oci", format!("oci-archive:{archive}")),
    ] {
        let to = format!("dir:{}", lab.path().join(kind).display());
        skopeo(&lab, &["copy", &source, &to]).ok();
        let config = skopeo(&lab, &["inspect", "--config", &to]).ok();
        let config: serde_json::Value = serde_json::from_str(&config).expect("JSON");
        assert!(config["config"]["Cmd"].is_array(), "{kind}: {config}");
    }
}

#[test]
fn skopeo_reads_what_orc_pushed() {
    let lab = Lab::with_busybox("pushed");
    let registry = Registry::start(&lab);
    let name = registry.reference("example/busybox:1");
    lab.orc(["tag", "example/busybox:1", &name]).ok();
    lab.orc(["push", &name]).ok();
    let to = format!("dir:{}", lab.path().join("pushed").display());
    let from = format!("docker://{name}");
    skopeo(&lab, &["copy", "--src-tls-verify=false", &from, &to]).ok();
    let manifest = skopeo(&lab, &["inspect", "--raw", &to]).ok();
    let manifest: serde_json::Value = serde_json::from_str(&manifest).expect("JSON");
    let config = manifest["config"]["digest"]
        .as_str()
        .expect("the manifest has no config digest");
    assert_eq!(config, image_id(&lab, "example/busybox:1").trim());
}

#[test]
fn push_and_pull_all_tags() {
    let lab = Lab::with_busybox("alltags");
    let registry = Registry::start(&lab);
    let name = registry.reference("many");
    for tag in ["1", "2", "3"] {
        lab.orc(["tag", "example/busybox:1", &format!("{name}:{tag}")])
            .ok();
    }
    let tags = || {
        let rows = lab.orc(["images", "--format", "{{.Tag}}", &name]);
        rows.ok().lines().count()
    };
    let remove_tags = || {
        for tag in ["1", "2", "3"] {
            lab.orc(["rmi", &format!("{name}:{tag}")]).ok();
        }
        assert_eq!(tags(), 0);
    };
    lab.orc(["push", "-a", &name]).ok();
    assert_eq!(lab.orc(["registry", "tags", &name]).ok(), "1\n2\n3\n");
    remove_tags();
    lab.orc(["pull", "-a", "-q", &name]).ok();
    assert_eq!(tags(), 3);
    lab.docker(&format!("push -q -a {name}")).ok();
    remove_tags();
    lab.docker(&format!("pull -q -a {name}")).ok();
    assert_eq!(tags(), 3);
    let text = lab
        .orc(["pull", "-a", &format!("{name}:1")])
        .expect_failure();
    assert!(text.contains("--all-tags"), "{text}");
}

#[test]
fn pull_policy_controls_registry_access() {
    let lab = Lab::with_busybox("policy");
    let registry = Registry::start(&lab);
    let name = registry.reference("p:1");
    lab.orc(["tag", "example/busybox:1", &name]).ok();
    lab.orc(["push", &name]).ok();
    lab.orc(["rmi", &name]).ok();
    let text = lab
        .orc(["pull", "--policy", "never", &name])
        .expect_failure();
    assert!(text.contains("--policy never"), "{text}");
    lab.orc(["pull", "--policy", "missing", &name]).ok();
    drop(registry);
    lab.orc(["pull", "--policy", "missing", &name]).ok();
    lab.orc(["pull", "--policy", "never", &name]).ok();
    lab.orc(["pull", &name]).expect_failure();
}

#[test]
fn login_is_verified_and_stored() {
    let lab = Lab::with_busybox("login");
    let registry = Registry::with_password(&lab);
    let name = registry.reference("private:1");
    let config = lab.path().join("docker-config/config.json");
    lab.orc(["tag", "example/busybox:1", &name]).ok();
    let text = lab.orc(["push", &name]).expect_failure();
    assert!(text.contains("orc login localhost:5001"), "{text}");

    let log_in = |cli: &str, password: &str| {
        let script =
            format!("printf %s {password} | {cli} login -u ann --password-stdin localhost:5001");
        lab.sh(lab.path(), &script)
    };
    for cli in ["orc", "docker"] {
        let text = log_in(cli, "wr0ng").expect_failure();
        assert!(text.contains("401"), "{cli}: {text}");
        assert!(!config.exists(), "{cli}");
        let output = log_in(cli, "s3cr3t").ok();
        assert!(output.contains("Login Succeeded"), "{cli}: {output}");
        lab.orc(["push", &name]).ok();
        lab.docker(&format!("push {name}")).ok();
        lab.orc(["login", "localhost:5001"]).ok();
        let output = lab.orc(["logout", "localhost:5001"]).ok();
        assert!(output.contains("Removing"), "{output}");
        lab.orc(["push", &name]).expect_failure();
        std::fs::remove_file(&config).expect("remove the config file");
    }
    let output = lab.orc(["logout", "localhost:5001"]).ok();
    assert!(output.contains("Not logged in"), "{output}");
}
