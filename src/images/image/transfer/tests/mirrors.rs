//! Registry mirrors, which are tried first, never trusted, and skipped when they fail. Also covers login
//! checks and tag listing.

use orc_base::{Error, Kind, Result};
use orc_host::image::Credentials;
use orc_notation::reference::Reference;

use crate::image::Image;
use crate::transfer::tests::fixture::Fixture;
use crate::transfer::tests::scripted::{AfterBody, Reply, Server};
use crate::transfer::tests::{TestHost, assert_error, faulty_registry, faulty_registry_at};
use orc_registry::client::config::{HostConfig, Mirror, RegistryConfig};
use orc_registry::client::session::{Access, Session};

fn set_mirrors(config: &mut RegistryConfig, upstream: &Server, mirrors: &[&Server]) {
    let mirrors = mirrors
        .iter()
        .map(|mirror| Mirror::parse(&mirror.host()).unwrap());
    let host = HostConfig {
        mirrors: mirrors.collect(),
        ..HostConfig::default()
    };
    config.hosts.insert(upstream.host(), host);
}

async fn pull(upstream: &Server, mirrors: &[&Server]) -> Result<Image> {
    let host = TestHost::with_config(|config| set_mirrors(config, upstream, mirrors));
    let image = host.pull(upstream).await;
    if image.is_err() {
        host.wait_until_empty().await;
    }
    image
}

#[tokio::test]
async fn pulls_from_mirror_without_contacting_upstream() {
    let fixture = Fixture::new(2);
    let mirror = Server::start({
        let fixture = fixture.clone();
        move |request, _| {
            let mut without_query = request.clone();
            without_query.path = request.path.split('?').next().unwrap().to_owned();
            fixture.respond(&without_query)
        }
    })
    .await;
    let upstream = Server::start(|_, _| Reply::new(500, "")).await;
    let image = pull(&upstream, &[&mirror]).await.unwrap();
    // The image is named after the upstream registry, which received no request.
    assert_eq!(image.manifest, fixture.manifest);
    assert_eq!(image.references[0].registry(), upstream.host());
    assert!(upstream.requests().is_empty());
    let ns_query = format!("?ns={}", upstream.host().replace(':', "%3A"));
    assert!(
        mirror
            .requests()
            .iter()
            .all(|request| request.path.ends_with(&ns_query))
    );
}

/// However a mirror fails, the pull falls back to the upstream registry.
#[tokio::test]
async fn failing_mirror_is_skipped() {
    type BadReply = fn() -> Reply;
    let bad: [(&str, BadReply); 8] = [
        ("has nothing", || Reply::new(404, "")),
        ("lets nobody in", || Reply::new(403, "")),
        ("wants an account", || Reply::challenge("Basic realm=\"x\"")),
        ("fails", || Reply::new(500, "")),
        ("is a web page", || Reply::new(200, "<!doctype html>")),
        ("speaks something else", || Reply::raw("SSH-2.0-x\r\n")),
        ("sends on to a file", || {
            Reply::redirect(302, "file:///etc/passwd")
        }),
        ("has no end", || {
            Reply::new(200, "{").then(AfterBody::Endless)
        }),
    ];
    for (name, bad) in bad {
        let fixture = Fixture::new(1);
        let mirror = Server::start(move |_, _| bad()).await;
        let upstream = faulty_registry(&fixture, |_, _, reply| reply).await;
        let image = pull(&upstream, &[&mirror]).await;
        assert!(image.is_ok(), "a mirror that {name}: {image:?}");
        assert!(mirror.requests().len() <= 4, "{name}");
    }
}

#[tokio::test]
async fn unreachable_mirror_is_skipped() {
    let stopped = Server::start(|_, _| Reply::new(200, "")).await;
    let host = stopped.host();
    drop(stopped);
    let upstream = faulty_registry(&Fixture::new(1), |_, _, reply| reply).await;
    let host = TestHost::with_config(|config| {
        let host = HostConfig {
            mirrors: vec![Mirror::parse(&host).unwrap()],
            ..HostConfig::default()
        };
        config.hosts.insert(upstream.host(), host);
    });
    host.pull(&upstream).await.unwrap();
}

#[tokio::test]
async fn mirrors_are_tried_in_order_and_not_revisited() {
    let fixture = Fixture::new(3);
    let first = Server::start(|_, _| Reply::new(404, "")).await;
    // This mirror has the manifest but no blobs.
    let second = Server::start({
        let fixture = fixture.clone();
        move |request, _| {
            let mut without_query = request.clone();
            without_query.path = request.path.split('?').next().unwrap().to_owned();
            match without_query.path.contains("/blobs/") {
                true => Reply::new(404, ""),
                false => fixture.respond(&without_query),
            }
        }
    })
    .await;
    let upstream = faulty_registry(&fixture, |_, _, reply| reply).await;
    pull(&upstream, &[&first, &second]).await.unwrap();
    assert_eq!(first.requests().len(), 1);
    assert_eq!(second.count("GET", "/manifests/"), 1);
    assert_eq!(upstream.count("GET", "/manifests/"), 0);
    for layer in &fixture.layers {
        assert_eq!(upstream.count("GET", layer.hex()), 1);
    }
}

#[tokio::test]
async fn interrupted_mirror_download_resumes_upstream() {
    let fixture = Fixture::new(1);
    let layer = fixture.layers[0].clone();
    let mirror = Server::start({
        let fixture = fixture.clone();
        move |request, nth| {
            let mut without_query = request.clone();
            without_query.path = request.path.split('?').next().unwrap().to_owned();
            let reply = fixture.respond(&without_query);
            match without_query.path == Fixture::blob_path(&fixture.layers[0]) && nth == 0 {
                true => reply.truncated(100_000, AfterBody::Close),
                false if without_query.path.contains("/blobs/") && nth > 0 => Reply::new(500, ""),
                false => reply,
            }
        }
    })
    .await;
    let upstream = faulty_registry(&fixture, |_, _, reply| reply).await;
    pull(&upstream, &[&mirror]).await.unwrap();
    let resumed = upstream.requests();
    let resumed = resumed
        .iter()
        .find(|request| request.path.contains(layer.hex()));
    assert_eq!(resumed.unwrap().range_start(), Some(100_000));
}

#[tokio::test]
async fn mirror_never_receives_upstream_credentials() {
    const BASIC: &str = "Basic YW5uOnMzY3IzdA==";
    let fixture = Fixture::new(1);
    let mirror = Server::start(|_, _| Reply::challenge("Basic realm=\"give it to me\"")).await;
    let upstream = faulty_registry(&fixture, |request, _, reply| {
        match request.header("authorization") {
            Some(BASIC) => reply,
            _ => Reply::challenge("Basic realm=\"test\""),
        }
    })
    .await;
    let host = TestHost::with_config(|config| set_mirrors(config, &upstream, &[&mirror]));
    let credentials = Some(Credentials::basic("ann", "s3cr3t"));
    host.pull_as(&upstream, credentials).await.unwrap();
    assert_eq!(mirror.authorizations(), [""; 0]);
    assert!(!upstream.authorizations().is_empty());
}

#[tokio::test]
async fn mirror_manifest_with_wrong_digest_falls_back_to_upstream() {
    // The mirror's manifest does not match the pinned digest, so the pull falls back to upstream.
    let fixture = Fixture::new(1);
    let other_image = Fixture::new(1);
    let mirror = Server::start(move |request, _| {
        let bytes = other_image.manifests["latest"].1.clone();
        match request.path.contains("/manifests/") {
            true => Reply::new(200, bytes)
                .header("Content-Type", orc_registry::oci::manifest::OCI_MANIFEST),
            false => Reply::new(200, "{}"),
        }
    })
    .await;
    let upstream = faulty_registry(&fixture, |_, _, reply| reply).await;
    let host = TestHost::with_config(|config| set_mirrors(config, &upstream, &[&mirror]));
    let name = format!("{}/test/app@{}", upstream.host(), fixture.manifest);
    let options = crate::transfer::pull::PullOptions::default();
    let image = host
        .pull_with(&name, &options, &orc_host::progress::Silent)
        .await;
    assert_eq!(image.unwrap().manifest, fixture.manifest);
}

#[tokio::test]
async fn corrupt_mirror_blob_falls_back_to_upstream() {
    let fixture = Fixture::new(3);
    let mirror = Server::start({
        let fixture = fixture.clone();
        move |request, _| {
            let mut without_query = request.clone();
            without_query.path = request.path.split('?').next().unwrap().to_owned();
            let mut reply = fixture.respond(&without_query);
            if without_query.path.contains(fixture.layers[1].hex()) {
                reply.body[5_000] ^= 1;
            }
            reply
        }
    })
    .await;
    let upstream = faulty_registry(&fixture, |_, _, reply| reply).await;
    let image = pull(&upstream, &[&mirror]).await.unwrap();
    assert_eq!(image.layers, fixture.diff_ids);
    assert_eq!(upstream.count("GET", fixture.layers[1].hex()), 1);
    assert_eq!(mirror.count("GET", fixture.layers[1].hex()), 1);

    // The pull fails if upstream serves the corrupt blob too.
    let served = fixture.clone();
    let upstream = faulty_registry(&fixture, move |request, _, mut reply| {
        if request.path == Fixture::blob_path(&served.layers[1]) {
            reply.body[5_000] ^= 1;
        }
        reply
    })
    .await;
    let error = pull(&upstream, &[&mirror]).await.unwrap_err();
    assert_error(&error, Kind::Invalid, "digest mismatch for blob");
}

#[tokio::test]
async fn upstream_error_is_reported_when_all_fail() {
    let mirror = Server::start(|_, _| Reply::new(500, "")).await;
    let upstream = Server::start(|request, _| match request.path.as_str() {
        "/v2/" => Reply::new(200, ""),
        _ => Reply::new(404, ""),
    })
    .await;
    let error: Error = pull(&upstream, &[&mirror]).await.unwrap_err();
    assert_error(&error, Kind::NotFound, "check the name and the tag");
}

#[tokio::test]
async fn pushes_bypass_mirrors() {
    let mirror = Server::start(|_, _| Reply::new(500, "")).await;
    let source = faulty_registry(&Fixture::new(1), |_, _, reply| reply).await;
    let upstream = Server::start(|request, _| match request.method.as_str() {
        "POST" | "PUT" => Reply::new(201, "").header("Location", "/x"),
        _ => Reply::new(200, ""),
    })
    .await;
    let host = TestHost::with_config(|config| set_mirrors(config, &upstream, &[&mirror]));
    let image = host.pull(&source).await.unwrap();
    let name = format!("{}/test/app:1", upstream.host());
    host.push(&image, &name, &[], None).await.unwrap();
    assert!(mirror.requests().is_empty());
}

#[tokio::test]
async fn logins_are_checked_by_the_registry() {
    let server = Server::start(|request, _| match request.header("authorization") {
        Some("Basic YW5uOnMzY3IzdA==") => Reply::new(200, "{}"),
        _ => Reply::challenge("Basic realm=\"test\""),
    })
    .await;
    let log_in = async |password: &str| -> Result<Option<String>> {
        let credentials = Credentials::basic("ann", password);
        let host = TestHost::new();
        Session::with_registry(&host.http, &server.host(), credentials)
            .await?
            .check_login()
            .await
    };
    log_in("s3cr3t").await.unwrap();
    let error = log_in("wr0ng").await.unwrap_err();
    assert_error(&error, Kind::Denied, "rejected the login (401)");
    assert!(!error.to_string().contains("wr0ng"));
}

async fn list_tags(server: &Server) -> Result<Vec<String>> {
    let host = TestHost::new();
    let reference = Reference::parse(&format!("{}/test/app", server.host())).unwrap();
    Session::open(&host.http, &reference, Access::Pull, &[], None)
        .await?
        .tags(&reference)
        .await
}

#[tokio::test]
async fn tag_listing_follows_pagination() {
    let server = Server::start(|request, _| {
        let page = |tags: &str| Reply::new(200, format!(r#"{{"name":"test/app","tags":{tags}}}"#));
        match request.path.as_str() {
            "/v2/test/app/tags/list?n=1000" => {
                page(r#"["a","b"]"#).header("Link", "</v2/test/app/tags/list?last=b>; rel=\"next\"")
            }
            "/v2/test/app/tags/list?n=1000&last=b" => page(r#"["c"]"#).header(
                "Link",
                "</v2/test/app/tags/list?next_page=x%3D&n=1000>; rel=\"next\"",
            ),
            "/v2/test/app/tags/list?n=1000&next_page=x%3D" => page(r#"["d"]"#),
            "/v2/" => Reply::new(200, ""),
            _ => Reply::new(400, ""),
        }
    })
    .await;
    assert_eq!(list_tags(&server).await.unwrap(), ["a", "b", "c", "d"]);
}

#[tokio::test]
async fn tag_lists_may_have_nulls_and_many_digests() {
    let server = Server::start(|_, _| {
        let digests = (0..5000).map(|number| format!(r#""sha256:{number:064}":"{:200}""#, ""));
        let digests = Vec::from_iter(digests).join(",");
        Reply::new(
            200,
            format!(r#"{{"manifest":{{{digests}}},"tags":["a",null,"b"]}}"#),
        )
    })
    .await;
    assert_eq!(list_tags(&server).await.unwrap(), ["a", "b"]);
}

#[tokio::test]
async fn rejects_invalid_tag_lists() {
    type BadReply = fn() -> Reply;
    let bad: [(&str, BadReply, Kind, &str); 6] = [
        (
            "no end",
            || Reply::new(200, "{").then(AfterBody::Endless),
            Kind::Exhausted,
            "exceeds 33554432 bytes",
        ),
        (
            "a path",
            || Reply::new(200, r#"{"tags":["../x"]}"#),
            Kind::Invalid,
            "a tag must contain only letters",
        ),
        (
            "a web page",
            || Reply::new(200, "<html>"),
            Kind::Invalid,
            "tag list: expected value",
        ),
        (
            "numbers",
            || Reply::new(200, r#"{"tags":[1]}"#),
            Kind::Invalid,
            "tag list: invalid type",
        ),
        (
            "nothing",
            || Reply::new(404, ""),
            Kind::NotFound,
            "repository test/app not found",
        ),
        ("no right", || Reply::new(403, ""), Kind::Denied, "(403)"),
    ];
    for (name, bad, kind, message) in bad {
        let server = faulty_registry_at(
            &Fixture::new(1),
            "/v2/test/app/tags/list?n=1000".into(),
            move |_, _, _| bad(),
        )
        .await;
        let error = list_tags(&server).await.expect_err(name);
        assert_error(&error, kind, message);
    }
    // Endless pagination: first repeating the same page, then always with new tags.
    let same =
        Server::start(|_, _| Reply::new(200, r#"{"tags":["a"]}"#).header("Link", "<x>")).await;
    assert_eq!(list_tags(&same).await.unwrap(), ["a"]);
    let count = std::sync::atomic::AtomicUsize::new(0);
    let new = Server::start(move |_, _| {
        let nth = count.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        Reply::new(200, format!(r#"{{"tags":["t{nth}"]}}"#)).header("Link", "<x>")
    })
    .await;
    assert_error(
        &list_tags(&new).await.unwrap_err(),
        Kind::Exhausted,
        "too many tags",
    );
    assert!(new.requests().len() <= 101);
}
