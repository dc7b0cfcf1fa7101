//! Pulls through a forward proxy. The mock proxy also plays the registry and its token service.

use orc_base::{Kind, Result};

use crate::image::Image;
use crate::transfer::pull::PullOptions;
use crate::transfer::tests::fixture::Fixture;
use crate::transfer::tests::logins::{BASIC, bearer_challenge, token_reply};
use crate::transfer::tests::scripted::{Reply, Request, Server};
use crate::transfer::tests::{TestHost, assert_error};
use orc_host::progress::Silent;

async fn pull(proxy: &Server, password: &str) -> Result<Image> {
    let host = TestHost::with_config(|config| {
        config.insecure = vec!["registry.test".into(), "tokens.test".into()];
        config.proxies.http_proxy = format!("ann:{password}@localhost:{}", proxy.address.port());
        config.proxies.https_proxy = config.proxies.http_proxy.clone();
    });
    host.pull_with("registry.test/test/app", &PullOptions::default(), &Silent)
        .await
}

#[tokio::test]
async fn a_proxy_on_localhost_reaches_an_insecure_registry_and_its_token_service() {
    let fixture = Fixture::new(1);
    let proxy = Server::start(move |request, _| {
        let path = request.path.strip_prefix("http://registry.test");
        match (path.map(str::to_owned), request.header("authorization")) {
            _ if request.header("proxy-authorization") != Some(BASIC) => Reply::new(407, ""),
            _ if request.method == "CONNECT" => Reply::new(502, ""),
            (Some(path), Some("Bearer good")) => fixture.respond(&Request {
                path,
                ..request.clone()
            }),
            (Some(_), _) => bearer_challenge(request, Some("http://tokens.test/token")),
            (None, _) => token_reply("good"),
        }
    })
    .await;
    pull(&proxy, "s3cr3t").await.unwrap();
    assert_eq!(proxy.count("GET", "http://tokens.test/token"), 1);

    let error = pull(&proxy, "wr0ng").await.unwrap_err();
    assert_error(&error, Kind::Denied, "through proxy http://localhost:");
    assert!(!error.to_string().contains("wr0ng"), "{error}");
}
