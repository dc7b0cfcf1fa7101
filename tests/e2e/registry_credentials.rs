//! Tests that every operation that pulls uses the stored credentials, against a password-protected registry.

use crate::support::lab::{CommandOutput, Lab};
use crate::support::registry::Registry;

const IMAGE: &str = "localhost:5001/private:1";
const COMPOSE: &str = "services:\n  a:\n    image: localhost:5001/private:1\n    command: [sleep, '600']\n    stop_grace_period: 0s\n";
/// A credential helper that implements only `get`.
const CREDENTIAL_HELPER: &str =
    "#!/bin/sh\n[ $1 = get ] && echo '{\"Username\":\"ann\",\"Secret\":\"s3cr3t\"}'\n";

/// Returns a lab with no local images that is logged in to a registry containing [`IMAGE`].
fn logged_in(test: &str) -> (Lab, Registry) {
    let lab = Lab::new(test);
    let registry = Registry::with_password(&lab);
    lab.import("busybox", IMAGE);
    lab.orc_line("login -u ann -p s3cr3t localhost:5001").ok();
    lab.orc(["push", IMAGE]).ok();
    lab.orc(["rmi", IMAGE]).ok();
    (lab, registry)
}

fn write(lab: &Lab, name: &str, text: &str) {
    std::fs::write(lab.path().join(name), text).expect("write the file");
}

fn sh(lab: &Lab, script: &str) -> CommandOutput {
    lab.sh(lab.path(), script)
}

#[test]
fn compose_pulls_private_images() {
    let (lab, _registry) = logged_in("auth-compose");
    let project = lab.project("app", COMPOSE);
    for verb in [
        "pull",
        "pull --ignore-pull-failures",
        "create",
        "up -d",
        "run --rm a true",
    ] {
        let script = format!("orc compose {verb} && orc compose down && orc rmi {IMAGE}");
        lab.sh(&project, &script).ok();
    }
    lab.orc_line("logout localhost:5001").ok();
    let error = lab.sh(&project, "orc up -d").expect_failure();
    assert!(error.contains("orc login localhost:5001"), "{error}");
}

#[test]
fn builds_pull_private_images_and_caches() {
    let (lab, _registry) = logged_in("auth-build");
    let project = lab.project("app", "services:\n  a:\n    build: .\n");
    let from = "ARG REG=localhost:5001\nFROM ${REG}/private:1\nLABEL a=b\n";
    let copy = format!("FROM scratch\nCOPY --from={IMAGE} /etc /etc\n");
    for (dockerfile, command) in [
        (from, "orc build ."),
        (from, "tar c . | orc build -"),
        (from, "orc compose build"),
        (
            &copy,
            "orc build --cache-to type=registry,ref=localhost:5001/cache .",
        ),
    ] {
        write(&lab, "app/Dockerfile", dockerfile);
        lab.sh(&project, &format!("{command} && orc rmi {IMAGE}"))
            .ok();
    }
    let script = "orc builder prune -af && orc build --progress plain --cache-from localhost:5001/cache . 2>&1";
    let log = lab.sh(&project, script).ok();
    assert!(log.contains("CACHED"), "{log}");
}

#[test]
fn cluster_nodes_pull_private_images() {
    let (lab, _registry) = logged_in("auth-cluster");
    sh(
        &lab,
        "ip link add lan type bridge && ip addr add 10.77.0.1/24 dev lan && ip link set lan up",
    )
    .ok();
    lab.orc_line("swarm init --advertise-addr 10.77.0.1").ok();
    let project = lab.project("app", COMPOSE);
    lab.sh(&project, "orc up --cluster -d --wait").ok();
    let tasks = lab.orc_line("ps -q").ok();
    lab.sh(&project, "orc up --cluster -d --wait").ok();
    assert_eq!(lab.orc_line("ps -q").ok(), tasks);
    sh(&lab, "orc kube config > kubeconfig").ok();
    for (command, stored) in [
        ("stack deploy -d -c compose.yaml stack".to_owned(), true),
        (format!("service create -d --replicas 0 {IMAGE} true"), true),
        (
            format!("service create -d --replicas 0 --with-registry-auth=false {IMAGE} true"),
            false,
        ),
    ] {
        let secrets = || {
            sh(
                &lab,
                "kubectl --kubeconfig kubeconfig --cache-dir cache get secrets -A",
            )
            .ok()
            .matches("dockerconfigjson")
            .count()
        };
        let before = secrets();
        lab.sh(&project, &format!("orc {command}")).ok();
        assert_eq!(secrets() - before, usize::from(stored), "{command}");
    }
}

#[test]
fn unprivileged_user_pulls_with_login_and_credential_helper() {
    let (lab, _registry) = logged_in("auth-user");
    lab.project("home", COMPOSE);
    write(&lab, "helper", CREDENTIAL_HELPER);
    let setup = "install -D helper home/bin/docker-credential-own && cp $(which orc) home/bin && chown -R 4321:4321 home \
                 && chmod a+x . run && chgrp 4321 run/orc.sock && chmod g+rw run/orc.sock";
    sh(&lab, setup).ok();
    let script = r#"cd home && setpriv --reuid 4321 --regid 4321 --clear-groups env -u DOCKER_CONFIG HOME=$PWD PATH=$PWD/bin:/usr/bin sh -ec '
        orc compose pull && exit 1
        orc login -u ann -p s3cr3t localhost:5001
        orc compose pull
        echo {\"credsStore\":\"own\"} > .docker/config.json
        orc compose pull'"#;
    sh(&lab, script).ok();
}

#[test]
fn helpers_are_found_on_path_and_their_errors_are_shown() {
    let (lab, _registry) = logged_in("auth-helper");
    write(
        &lab,
        "docker-config/config.json",
        r#"{"credsStore":"cloud"}"#,
    );
    write(&lab, "helper", CREDENTIAL_HELPER);
    let install = "for d in . sdk shared; do install -D helper $d/docker-credential-cloud; done; chmod 1777 shared";
    sh(&lab, install).ok();
    let pull = |path: &str| sh(&lab, &format!("PATH={path}:$PATH orc pull {IMAGE}"));
    pull("$PWD/shared:$PWD/sdk").ok();
    for (path, reason) in [
        (".::sdk:$PWD", "not found in PATH"),
        ("$PWD/shared", "other users can write"),
    ] {
        let error = pull(path).expect_failure();
        assert!(error.contains(reason), "{error}");
    }
    let trusting = |helpers: &str| {
        let variable = format!("ORC_TRUSTED_CREDENTIAL_HELPERS={helpers}");
        sh(
            &lab,
            &format!("{variable} PATH=$PWD/shared:$PATH orc pull {IMAGE}"),
        )
    };
    trusting("/absent:$PWD/shared/docker-credential-cloud").ok();
    for other in [
        "$PWD/sdk/docker-credential-cloud",
        "shared/docker-credential-cloud",
        "$PWD/shared",
    ] {
        let error = trusting(other).expect_failure();
        assert!(
            error.contains("ORC_TRUSTED_CREDENTIAL_HELPERS='/"),
            "{error}"
        );
    }
    let expired = "#!/bin/sh\necho token expired; echo run cloud login >&2; exit 1\n";
    write(&lab, "sdk/docker-credential-cloud", expired);
    let error = pull("$PWD/sdk").expect_failure();
    assert!(error.contains("token expired run cloud login"), "{error}");

    let auths = r#"{"auths":{"localhost:5001":{"auth":"YW5uOnMzY3IzdA=="}}}"#;
    sh(
        &lab,
        &format!("DOCKER_AUTH_CONFIG='{auths}' orc pull {IMAGE}"),
    )
    .ok();
}

#[test]
fn a_public_image_is_pulled_whatever_is_in_config_json() {
    let lab = Lab::new("auth-public");
    let registry = Registry::start(&lab);
    let image = registry.reference("public:1");
    lab.import("busybox", &image);
    sh(&lab, &format!("orc push {image} && mkdir -p docker-config")).ok();
    for (text, warns) in [
        ("", false),
        ("\u{feff}{}\r\n", false),
        (r#"{"credsStore":"absent"}"#, true),
        ("{", true),
    ] {
        write(&lab, "docker-config/config.json", text);
        let pulled = lab.orc(["pull", &image]);
        assert_eq!(pulled.stderr.contains("warning"), warns, "{pulled}");
        pulled.ok();
    }
}
