//! TLS verification for registries, and that plain HTTP cannot bypass it.
//!
//! The tests use `0.0.0.0` as the registry address. The kernel routes it to the local host, but it is not a
//! loopback address, so orc treats it like any remote host.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::Arc;

use orc_base::{Error, Kind, Result};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::image::Image;
use crate::transfer::pull::PullOptions;
use crate::transfer::tests::certificates::{
    CA_CERT, EXPIRED_CERT, SERVER_KEY, VALID_CERT, WRONG_NAME_CERT,
};
use crate::transfer::tests::fixture::Fixture;
use crate::transfer::tests::scripted::{Reply, Request, Server};
use crate::transfer::tests::{TestHost, assert_error};
use orc_host::progress::Silent;
use orc_registry::client::config::{ClientCertificate, HostConfig, RegistryConfig};

/// Starts a conforming registry with this certificate and returns its port. Its threads run until the test
/// process exits.
fn serve(certificate: &str) -> u16 {
    let fixture = Fixture::new(1);
    serve_with(certificate, move |request| fixture.respond(request))
}

fn serve_with(
    certificate: &str,
    handler: impl Fn(&Request) -> Reply + Send + Sync + 'static,
) -> u16 {
    let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(SERVER_KEY.as_bytes()).unwrap();
    let config = ServerConfig::builder_with_provider(orc_tls::provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .unwrap();
    let (config, handler) = (Arc::new(config), Arc::new(handler));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let (config, handler) = (Arc::clone(&config), Arc::clone(&handler));
            std::thread::spawn(move || {
                let connection = ServerConnection::new(config).unwrap();
                serve_connection(&mut StreamOwned::new(connection, stream), &*handler);
            });
        }
    });
    port
}

/// I/O errors are ignored, because clients in these tests abort the handshake on purpose.
fn serve_connection(stream: &mut (impl Read + Write), handler: &dyn Fn(&Request) -> Reply) {
    let mut head = Vec::new();
    let mut byte = [0];
    while matches!(stream.read(&mut byte), Ok(1)) {
        head.push(byte[0]);
        if !head.ends_with(b"\r\n\r\n") {
            continue;
        }
        let text = String::from_utf8(std::mem::take(&mut head)).unwrap();
        let request = Request {
            method: "GET".into(),
            path: text.split(' ').nth(1).unwrap().to_owned(),
            headers: Vec::new(),
            body: Vec::new(),
        };
        let reply = handler(&request);
        let bytes = [reply.head(), reply.body].concat();
        if stream
            .write_all(&bytes)
            .and_then(|()| stream.flush())
            .is_err()
        {
            return;
        }
    }
}

async fn pull(port: u16, change: impl FnOnce(&mut RegistryConfig)) -> Result<Image> {
    let name = format!("0.0.0.0:{port}/test/app");
    let test_host = TestHost::with_config(change);
    let image = test_host
        .pull_with(&name, &PullOptions::default(), &Silent)
        .await;
    if image.is_err() {
        test_host.wait_until_empty().await;
    }
    image
}

fn trust_ca(file: PathBuf) -> impl FnOnce(&mut RegistryConfig) {
    |config| config.certificates.push(file)
}

/// Writes the test CA certificate to a temporary file.
fn ca_file() -> (tempfile::TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("authority.pem");
    std::fs::write(&file, CA_CERT).unwrap();
    (directory, file)
}

#[tokio::test]
async fn accepts_certificate_from_trusted_ca() {
    let (_directory, file) = ca_file();
    let image = pull(serve(VALID_CERT), trust_ca(file)).await;
    image.unwrap();
}

#[tokio::test]
async fn rejects_untrusted_expired_and_misnamed_certificates() {
    let (_directory, file) = ca_file();
    let untrusted = pull(serve(VALID_CERT), |_| {}).await.unwrap_err();
    assert_error(&untrusted, Kind::Invalid, "untrusted certificate");
    for (certificate, reason) in [
        (EXPIRED_CERT, "expired"),
        (WRONG_NAME_CERT, "not valid for name"),
    ] {
        let file = file.clone();
        let error = pull(serve(certificate), trust_ca(file)).await;
        let error: Error = error.unwrap_err();
        assert_error(&error, Kind::Invalid, "untrusted certificate");
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[tokio::test]
async fn insecure_registry_skips_verification() {
    for certificate in [VALID_CERT, EXPIRED_CERT, WRONG_NAME_CERT] {
        let port = serve(certificate);
        let listed = format!("0.0.0.0:{port}");
        let image = pull(port, |config| config.insecure = vec![listed]).await;
        image.unwrap();
    }
}

#[tokio::test]
async fn plain_http_requires_insecure_registry() {
    let fixture = Fixture::new(1);
    let server = Server::start(move |request, _| fixture.respond(request)).await;
    let port = server.address.port();
    let (_directory, file) = ca_file();
    let error = pull(port, trust_ca(file)).await.unwrap_err();
    assert_error(&error, Kind::Invalid, "did not respond with TLS");
    assert!(server.requests().is_empty());

    let other = pull(port, |config| config.insecure = vec!["0.0.0.0:1".into()]).await;
    assert!(other.is_err());
    assert!(server.requests().is_empty());

    let listed = format!("0.0.0.0:{port}");
    let image = pull(port, |config| config.insecure = vec![listed]).await;
    image.unwrap();
}

#[tokio::test]
async fn loopback_registry_may_use_unverified_tls() {
    let port = serve(WRONG_NAME_CERT);
    let name = format!("127.0.0.1:{port}/test/app");
    let test_host = TestHost::new();
    let image = test_host
        .pull_with(&name, &PullOptions::default(), &Silent)
        .await;
    image.unwrap();
}

/// Edits one registry's TLS settings (CAs, client certificate), as the registries file would.
fn host_config(
    port: u16,
    host: &str,
    change: impl FnOnce(&mut HostConfig),
) -> impl FnOnce(&mut RegistryConfig) {
    let name = format!("{host}:{port}");
    move |config| change(config.hosts.entry(name).or_default())
}

#[tokio::test]
async fn per_registry_ca_does_not_apply_to_others() {
    let (_directory, file) = ca_file();
    let (trusted, other) = (serve(VALID_CERT), serve(VALID_CERT));
    let trust =
        |port, file: PathBuf| host_config(port, "0.0.0.0", |host| host.ca_files = vec![file]);
    pull(trusted, trust(trusted, file.clone())).await.unwrap();
    let error = pull(other, trust(trusted, file)).await.unwrap_err();
    assert_error(&error, Kind::Invalid, "untrusted certificate");
}

#[tokio::test]
async fn per_registry_ca_enables_verification_on_loopback() {
    let (_directory, file) = ca_file();
    for certificate in [WRONG_NAME_CERT, EXPIRED_CERT] {
        let port = serve(certificate);
        let file = file.clone();
        let test_host = TestHost::with_config(host_config(port, "127.0.0.1", |host| {
            host.ca_files = vec![file];
        }));
        let name = format!("127.0.0.1:{port}/test/app");
        let error = test_host
            .pull_with(&name, &PullOptions::default(), &Silent)
            .await
            .unwrap_err();
        assert_error(&error, Kind::Invalid, "untrusted certificate");
    }
    // There is no fallback to plain HTTP either.
    let fixture = Fixture::new(1);
    let server = Server::start(move |request, _| fixture.respond(request)).await;
    let test_host =
        TestHost::with_config(host_config(server.address.port(), "127.0.0.1", |host| {
            host.ca_files = vec![file];
        }));
    let error = test_host.pull(&server).await.unwrap_err();
    assert_error(&error, Kind::Invalid, "did not respond with TLS");
    assert!(server.requests().is_empty());
}

#[tokio::test]
async fn invalid_client_key_error_names_the_file() {
    let (directory, file) = ca_file();
    let port = serve(VALID_CERT);
    let key = directory.path().join("client.key");
    std::fs::write(&key, "s3cr3t").unwrap();
    let client = ClientCertificate {
        certificate: file,
        key,
    };
    let error = pull(
        port,
        host_config(port, "0.0.0.0", |host| host.client = Some(client)),
    )
    .await
    .unwrap_err();
    assert_error(&error, Kind::Invalid, "client.key");
    assert!(!error.to_string().contains("s3cr3t"), "{error}");
}

#[tokio::test]
async fn a_self_signed_ca_certificate_is_checked_for_trust_name_and_expiry() {
    for (name, last_year, expected_error) in [
        ("0.0.0.0", 2120, None),
        ("other.example", 2120, Some("not valid for name")),
        ("0.0.0.0", 2020, Some("expired")),
    ] {
        let mut params = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        let key = rcgen::KeyPair::from_pem(SERVER_KEY).unwrap();
        let certificate = params.self_signed(&key).unwrap().pem();
        let port = serve(&certificate);
        let (_directory, file) = ca_file();
        let error = pull(port, trust_ca(file.clone())).await.unwrap_err();
        assert_error(&error, Kind::Invalid, "untrusted certificate");
        std::fs::write(&file, certificate).unwrap();
        let pulled = pull(port, trust_ca(file)).await;
        match expected_error {
            None => drop(pulled.unwrap()),
            Some(text) => assert_error(&pulled.unwrap_err(), Kind::Invalid, text),
        }
    }
}

#[tokio::test]
async fn insecure_overrides_per_registry_ca() {
    let (_directory, file) = ca_file();
    let port = serve(EXPIRED_CERT);
    let both = |config: &mut RegistryConfig| {
        host_config(port, "0.0.0.0", |host| host.ca_files = vec![file])(config);
        config
            .add_insecure(&format!("https://0.0.0.0:{port}"))
            .unwrap();
    };
    pull(port, both).await.unwrap();
}

/// A TLS registry that redirects the paths that contain `substring` to `storage`.
fn serve_redirecting(fixture: Fixture, substring: &'static str, storage: String) -> u16 {
    serve_with(VALID_CERT, move |request| {
        if request.path.contains(substring) {
            Reply::redirect(307, format!("{storage}{}", request.path))
        } else {
            fixture.respond(request)
        }
    })
}

#[tokio::test]
async fn per_registry_ca_covers_redirected_blob_storage() {
    let (_directory, file) = ca_file();
    let fixture = Fixture::new(1);
    let stored = fixture.clone();
    let storage = serve_with(VALID_CERT, move |request| stored.respond(request));
    let port = serve_redirecting(fixture, "/blobs/", format!("https://0.0.0.0:{storage}"));
    let trust = host_config(port, "0.0.0.0", |host| host.ca_files = vec![file]);
    pull(port, trust).await.unwrap();
}

#[tokio::test]
async fn http_redirect_is_allowed_only_for_blobs_on_insecure_hosts() {
    let (_directory, file) = ca_file();
    let fixture = Fixture::new(1);
    let stored = fixture.clone();
    let storage = Server::start(move |request, _| stored.respond(request)).await;
    let host = format!("0.0.0.0:{}", storage.address.port());
    let listed = |config: &mut RegistryConfig| {
        config.certificates.push(file.clone());
        config.insecure.push(host.clone());
    };
    let port = serve_redirecting(fixture.clone(), "/blobs/", format!("http://{host}"));
    let error = pull(port, trust_ca(file.clone())).await.unwrap_err();
    assert_error(&error, Kind::Invalid, "insecure-registries");
    pull(port, listed).await.unwrap();

    let port = serve_redirecting(fixture, "/manifests/", format!("http://{host}"));
    let error = pull(port, listed).await.unwrap_err();
    assert_error(&error, Kind::Invalid, "from HTTPS to plain HTTP");
}
