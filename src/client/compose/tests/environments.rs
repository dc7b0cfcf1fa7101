//! `x-orc-environments`, and encrypted files that never reach `sops`. The transcripts use the real program.

use orc_base::{Kind, Result};

use super::remote::{REPOSITORY, load_with_remotes};
use super::support::{load_with, options};
use crate::load::LoadOptions;
use crate::model::Project;
use crate::output::render;

const SERVICES: &str = "services: {web: {image: 'web:${TAG}'}}\n";
const DAMAGED: &str = "TAG=ENC[AES256_GCM,data:Gg==,iv:YpR8,tag:hYgU,type:str]\n";

fn live() -> LoadOptions {
    LoadOptions {
        env_name: Some("live".into()),
        ..options()
    }
}

fn load(definition: &str, options: &LoadOptions) -> Result<Project> {
    let others = [
        (".env", "TAG=dev\nCOMPOSE_PROJECT_NAME=dev"),
        ("live.env", "TAG=live"),
        ("extra.env", "TAG=extra"),
        ("live.yaml", "services: {proxy: {image: proxy}}"),
        ("compose.override.yaml", "services: {debug: {image: debug}}"),
    ];
    let text = format!(
        "{SERVICES}x-orc-environments: {{live: {definition}, other: {{context: '${{X:?}}'}}}}"
    );
    Ok(load_with(&text, &others, options)?.project)
}

fn summary(project: &Project) -> String {
    let images = project
        .services
        .values()
        .filter_map(|service| service.image.clone());
    format!("{} {}", project.name, Vec::from_iter(images).join(" "))
}

#[test]
fn an_environment_selects_files_variables_and_name() {
    let full = "{files: [compose.yaml, live.yaml], env_files: live.env, project_name: shop}";
    let below = LoadOptions {
        working_dir: "/home/demo/src".into(),
        ..live()
    };
    let extra = LoadOptions {
        files: vec!["compose.yaml".into(), "compose.override.yaml".into()],
        env_files: vec!["extra.env".into()],
        ..live()
    };
    for (definition, options, expected) in [
        (full, options(), "dev debug web:dev"),
        (full, live(), "shop proxy web:live"),
        (full, below, "shop proxy web:live"),
        (full, extra, "shop debug proxy web:extra"),
        ("", live(), "dev debug web:dev"),
        (
            "{project_name: 'shop-${TAG}'}",
            live(),
            "shop-dev debug web:dev",
        ),
    ] {
        let project = load(definition, &options).unwrap();
        assert_eq!(summary(&project), expected);
        assert!(render::value(&project, &["x-orc-environments"]).is_null());
    }
}

#[test]
fn its_env_files_replace_the_default_one_in_services() {
    let others = [
        (".env", "KEY=dev\nDEBUG=1"),
        ("live.env", "KEY=live"),
        ("extra.env", "KEY=extra\nMORE=1"),
    ];
    for (env_file, definition, expected) in [
        (".env", "{env_files: live.env}", "KEY=live"),
        ("[{path: ./.env}]", "{env_files: live.env}", "KEY=live"),
        (
            "[extra.env, .env]",
            "{env_files: live.env}",
            "KEY=live MORE=1",
        ),
        (
            "[.env, extra.env]",
            "{env_files: live.env}",
            "KEY=extra MORE=1",
        ),
        (".env", "{env_files: [.env, live.env]}", "DEBUG=1 KEY=live"),
        ("extra.env", "{env_files: live.env}", "KEY=extra MORE=1"),
        (".env", "{}", "DEBUG=1 KEY=dev"),
    ] {
        let text = format!(
            "services: {{web: {{image: web, env_file: {env_file}}}}}\nx-orc-environments: {{live: {definition}}}"
        );
        let project = load_with(&text, &others, &live()).unwrap().project;
        let found = render::value(&project, &["services", "web", "environment"]);
        let found = found.as_object().unwrap().iter();
        let mut found = Vec::from_iter(
            found.map(|(name, value)| format!("{name}={}", value.as_str().unwrap())),
        );
        found.sort();
        assert_eq!(found.join(" "), expected, "{env_file} with {definition}");
    }
}

#[test]
fn mistakes_in_an_environment_are_errors() {
    let mut options = live();
    options
        .environment
        .insert("COMPOSE_PROJECT_NAME".into(), "pr-1".into());
    for (definition, expected) in [
        ("{project_name: shop}", "COMPOSE_PROJECT_NAME names pr-1"),
        ("{project_name: 'shop${PR}'}", "not set"),
        ("{project_name: A/B}", "invalid project name"),
        ("{protectd: true}", "did you mean `protected`"),
        ("{protected: maybe}", "true or false"),
        ("{context: ''}", "non-empty"),
        ("{files: [gone.yaml]}", "gone.yaml"),
        ("{env_files: [gone.env]}", "gone.env"),
        ("[a]", "must be a mapping"),
    ] {
        let error = load(definition, &options).unwrap_err().to_string();
        assert!(error.contains(expected), "{definition}: {error}");
    }
}

fn load_remote(definition: &str, variables: &str, mut options: LoadOptions) -> Result<Project> {
    options.files = vec![REPOSITORY.into()];
    options.environment.insert("TOKEN".into(), "secret".into());
    let text = format!("{SERVICES}x-orc-environments: {{live: {definition}}}");
    let files = [
        ("/cache/2/compose.yaml", &*text),
        ("/cache/2/live.env", variables),
    ];
    Ok(load_with_remotes(&files, &options)?.project)
}

#[test]
fn a_remote_environment_reads_only_its_own_source() {
    let project = load_remote(
        "{env_files: live.env, project_name: shop}",
        "TAG=1$TOKEN",
        live(),
    )
    .unwrap();
    assert_eq!(summary(&project), "shop web:1");
    assert!(project.remote.access_requests.is_empty());
    for definition in ["{env_files: /home/demo/.env}", "{files: ../1/compose.yaml}"] {
        assert_eq!(
            load_remote(definition, "", live()).unwrap_err().kind(),
            Kind::Denied
        );
    }
}

#[test]
fn remote_files_are_decrypted_only_with_consent_to_their_version() {
    let load = |allow_encrypted, sops_consent| {
        load_remote(
            "{env_files: live.env}",
            DAMAGED,
            LoadOptions {
                allow_encrypted,
                sops_consent,
                ..live()
            },
        )
    };
    let remote = load(true, Vec::new()).unwrap().remote;
    assert!(remote.access_requests[0].starts_with("the project: your SOPS keys"));
    for consent in [Vec::new(), vec![format!("{REPOSITORY} (sha256:9)")]] {
        assert_eq!(load(false, consent).unwrap_err().kind(), Kind::Denied);
    }
    assert!(
        load(false, remote.sources)
            .unwrap_err()
            .to_string()
            .contains("metadata is missing")
    );
}

#[test]
fn only_commands_that_need_no_values_accept_an_encrypted_file() {
    let lenient = LoadOptions {
        allow_encrypted: true,
        ..options()
    };
    for (text, file) in [
        (SERVICES, ".env"),
        ("services: {web: {image: web, env_file: a}}", "a"),
        (
            "services: {web: {image: web, secrets: [a]}}\nsecrets: {a: {file: a}}",
            "a",
        ),
        ("include: [{path: inner.yaml, env_file: a}]", "a"),
    ] {
        let files = [(file, DAMAGED), ("inner.yaml", SERVICES)];
        let error = load_with(text, &files, &options()).unwrap_err().to_string();
        assert!(error.contains("metadata is missing"), "{text}: {error}");
        let project = load_with(text, &files, &lenient).unwrap().project;
        assert_eq!(project.name, "demo");
        assert!(!render::value(&project, &[]).to_string().contains("ENC["));
    }
    for (text, variable) in [
        ("name: shop-$TAG", "TAG"),
        (SERVICES, "COMPOSE_PROJECT_NAME"),
    ] {
        let error = load_with(
            text,
            &[(".env", &DAMAGED.replace("TAG", variable))],
            &lenient,
        )
        .unwrap_err();
        assert!(
            error.to_string().contains("cannot tell the project's name"),
            "{error}"
        );
    }
}
