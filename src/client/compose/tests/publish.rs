//! `publish`: the published document, its variables and image pinning.

use std::collections::BTreeMap;
use std::path::Path;

use super::support::{PROJECT_DIR, load_with, options};
use crate::load::LoadOptions;
use crate::load::files::MemoryFiles;
use crate::output::pins::{self, ImageLocation};
use crate::output::publish::{Publication, publication_from};
use crate::output::render::{Format, render};
use crate::output::variables::variables;

fn publish(
    files: &[(&str, &str)],
    with_env: bool,
    images: &[(&str, &str)],
) -> orc_base::Result<Publication> {
    let files: BTreeMap<_, _> = files
        .iter()
        .map(|(name, text)| (Path::new(PROJECT_DIR).join(name), (*text).to_owned()))
        .collect();
    let images = images
        .iter()
        .map(|(service, image)| {
            let key = ImageLocation::Service((*service).to_owned());
            (key, (*image).to_owned())
        })
        .collect();
    publication_from(&options(), with_env, &images, &MemoryFiles(files))
}

const WEB: &str = "
name: shop
include: [more.yaml]
services:
  web:
    extends: {file: base.yaml, service: common}
    image: ${IMAGE:-shop/web}
    ports: ['${PORT}:80']
    environment: {PORT: '${PORT}', COLOR: red, EMPTY: null}
    volumes: ['./conf:/conf:ro', 'data:/data']
volumes: {data: {}}
configs: {note: {content: hello}}
";

#[test]
fn inlines_includes_and_keeps_variables() {
    let files = [
        ("compose.yaml", WEB),
        ("base.yaml", "services:\n  common: {restart: always}\n"),
        (
            "more.yaml",
            "services:\n  db: {image: postgres, environment: [API_TOKEN=s3cr3t]}\n",
        ),
    ];
    let publication = publish(&files, false, &[("db", "postgres@sha256:00")]).unwrap();
    for kept in [
        "image: ${IMAGE:-shop/web}",
        "restart: always",
        "image: postgres@sha256:00",
        "${PORT}",
        "./conf",
        "content: hello",
    ] {
        assert!(
            publication.document.contains(kept),
            "{kept} is not in\n{}",
            publication.document
        );
    }
    assert!(
        !publication.document.contains(PROJECT_DIR),
        "{}",
        publication.document
    );
    let disclosures = publication.disclosures.join("\n");
    for disclosure in [
        "service web: values of environment variables (COLOR)",
        "service db: values of environment variables (API_TOKEN)",
        "./conf",
        "configs.note: inline content",
        "plaintext secret in the file",
    ] {
        assert!(
            disclosures.contains(disclosure),
            "{disclosure} is not in\n{disclosures}"
        );
    }
    assert!(!disclosures.contains("s3cr3t"), "{disclosures}");
    // The published document loads as the same project.
    let again = load_with(&publication.document, &[], &options()).unwrap();
    assert_eq!(
        again.project.services["web"].image.as_deref(),
        Some("shop/web")
    );
}

#[test]
fn local_inputs_are_rejected_or_included() {
    let file = "services:\n  a: {image: x, env_file: [{path: secret.env}, {path: none.env, required: false}]}\n";
    let files = [("compose.yaml", file), ("secret.env", "TOKEN=abc\n")];
    let error = publish(&files, false, &[]).unwrap_err().to_string();
    assert!(error.contains("`--with-env`"), "{error}");
    let publication = publish(&files, true, &[]).unwrap();
    let (name, text) = publication.env_files.first_key_value().unwrap();
    assert_eq!(
        (publication.env_files.len(), text.as_str()),
        (1, "TOKEN=abc\n")
    );
    assert!(publication.document.contains(name) && !publication.document.contains("secret.env"));
    assert_eq!(
        publication.disclosures,
        ["service a: content of its env_file"]
    );

    let built = [("compose.yaml", "services: {a: {build: .}}\n")];
    let error = publish(&built, false, &[]).unwrap_err().to_string();
    assert!(
        error.contains("service a has `build` but no `image`"),
        "{error}"
    );
}

#[test]
fn lists_variables_after_merging() {
    let as_written = LoadOptions {
        no_interpolate: true,
        no_normalize: true,
        ..options()
    };
    let project = load_with(
        WEB.replace("include: [more.yaml]\n", "").as_str(),
        &[("base.yaml", "services:\n  common: {image: 'x:${TAG:?}'}\n")],
        &as_written,
    )
    .unwrap()
    .project;
    let names: Vec<String> = variables(&project).into_keys().collect();
    // The image of `common` is overridden, so its variable is not listed.
    assert_eq!(names, ["IMAGE", "PORT"]);
}

#[test]
fn pins_images_and_renders_image_only_override() {
    let text = "name: p\nservices:\n  a: {image: x, command: run, pre_start: [{image: h, command: y}], volumes: ['./d:/d', {type: image, source: v, target: /v}, {type: image, source: b, target: /b}]}\n  b: {build: .}\nvolumes: {v: {}}\n";
    let mut project = load_with(text, &[], &options()).unwrap().project;
    let found = pins::images(&project);
    assert_eq!(found.values().collect::<Vec<_>>(), ["x", "h", "v"]);
    let pinned = found
        .into_iter()
        .map(|(key, image)| (key, format!("{image}@sha256:00")))
        .collect();
    pins::set_images(&mut project, &pinned);
    assert_eq!(project.services["a"].image.as_deref(), Some("x@sha256:00"));
    let rendered = render(&project, Format::Yaml, &[], false).unwrap();
    for image in ["image: h@sha256:00", "source: v@sha256:00", "source: b\n"] {
        assert!(rendered.contains(image), "{rendered}");
    }
    assert_eq!(pins::services_with_pre_start_images(&project), ["a"]);
    pins::retain_only_images(&mut project);
    let text = render(&project, Format::Yaml, &[], false).unwrap();
    assert_eq!(
        text,
        "services:\n  a:\n    image: x@sha256:00\n    volumes:\n      - source: v@sha256:00\n        target: /v\n        type: image\n      - source: b\n        target: /b\n        type: image\n  b: {}\n"
    );
}

#[test]
fn a_bare_variable_is_published_without_its_value() {
    let text = "services: {web: {image: web, environment: [TOKEN]}}";
    let files = [("compose.yaml", text), (".env", "TOKEN=hidden")];
    let document = publish(&files, true, &[]).unwrap().document;
    assert!(document.contains("TOKEN") && !document.contains("hidden"));
}
