//! Expected values come from "Access control" in `docs/reference/routes.md`, and from `extensions.md` beside it.

use orc_host::ingress::table::ListenerKind;
use serde_json::{Value, json};

use super::*;
use crate::builder::Replicas;
use crate::fixture::{Compiled, Fixture, compile, settings, shares};

/// The SHA-1 example in Apache's "Password Formats".
const HASH: &str = "{SHA}VBPuJHI7uixaa6LQGWx4s+5GKNE=";

fn admin() -> Value {
    json!({ "path": "/admin", "basic_auth": { "secret": "users" } })
}

fn backend_tls<'a>(compiled: &'a Compiled, prefix: &str) -> Option<&'a BackendTls> {
    let route = compiled.route(&ListenerKind::Http, prefix).unwrap();
    compiled.table.upstreams[&route.backends[0].upstream]
        .tls
        .as_ref()
}

#[test]
fn unusable_secret_blocks_only_its_route() {
    for fixture in [
        Fixture::default(),
        Fixture::with_secret("users", "ann:plain"),
    ] {
        let compiled = fixture.compile(&[("shop/web", json!({})), ("shop/admin", admin())]);
        assert!(
            compiled
                .route(&ListenerKind::Http, "/admin")
                .unwrap()
                .access
                .blocked
        );
        assert!(
            compiled
                .route(&ListenerKind::Http, "/")
                .unwrap()
                .access
                .is_open()
        );
        compiled.assert_error("shop/admin", "secret users");
    }
}

#[test]
fn protection_applies_on_https_if_a_broader_route_reaches_the_service() {
    let fixture = Fixture::with_secret("users", &format!("ann:{HASH}"));
    let public = || json!({ "tls": { "secret": "shop" } });
    let compiled = fixture.compile(&[("shop/web", public()), ("shop/web", admin())]);
    for listener in [ListenerKind::Http, ListenerKind::Https] {
        let access = &compiled.route(&listener, "/admin").unwrap().access;
        let auth = access.basic_auth.as_ref().unwrap();
        assert_eq!(auth.realm, "Restricted");
        assert_eq!(auth.users["ann"], HASH);
    }
    let listed = json!({ "path": "/admin", "allow_from": ["192.0.2.0/24"] });
    let compiled = fixture.compile(&[("shop/other", public()), ("shop/web", listed)]);
    assert_eq!(compiled.route(&ListenerKind::Https, "/admin"), None);
}

#[test]
fn a_stopped_service_keeps_a_protected_route_closed_below_a_broader_one() {
    let fixture = Fixture::default();
    let tls = json!({ "tls": { "secret": "shop" } });
    for (stopped, running, expected) in [
        (admin(), json!({}), [true, false]),
        (admin(), tls, [true, true]),
        (admin(), json!({ "host": "*.localhost" }), [true, false]),
        (
            admin(),
            json!({ "host": "other.localhost" }),
            [false, false],
        ),
        (admin(), json!({ "path": "/admin" }), [false, false]),
        (json!({ "path": "/admin" }), json!({}), [false, false]),
    ] {
        let mut builder = Builder::new(&fixture, &[]);
        let owner = |name| Owner {
            name,
            scope: "shop",
        };
        let certificate = |_: &str| Ok(KeyPair::default());
        builder.add_declared(owner("shop/web"), "web", &settings(&running), certificate);
        builder.close_declared(owner("shop/admin"), "admin", &settings(&stopped));
        let compiled = Compiled::from(builder);
        let closed = [ListenerKind::Http, ListenerKind::Https].map(|listener| {
            let route = compiled.route(&listener, "/admin");
            route.is_some_and(|route| route.access.blocked)
        });
        assert_eq!(closed, expected, "{stopped} {running}");
    }
}

#[test]
fn a_blocked_route_keeps_the_names_of_its_identity_headers() {
    let auth = json!({ "service": "other/sso", "path": "/", "response_headers": ["X-User"] });
    let compiled = compile(&[("shop/web", json!({ "forward_auth": auth }))]);
    let access = &compiled.table.routes[0].access;
    assert!(access.blocked);
    assert_eq!(
        access.forward_auth.as_ref().unwrap().response_headers,
        ["X-User"]
    );
}

#[test]
fn protected_service_does_not_join_an_open_traffic_split() {
    let compiled = compile(&[
        ("shop/web", json!({ "weight": 1 })),
        (
            "shop/next",
            json!({ "weight": 1, "allow_from": ["192.0.2.0/24"] }),
        ),
    ]);
    assert_eq!(shares(&compiled.table.routes[0]), [("shop/web:8000", 100)]);
    compiled.assert_error("shop/next", "other protections");
}

#[test]
fn route_cannot_weaken_existing_protections() {
    let fixture = Fixture::default();
    let mut builder = Builder::new(&fixture, &[]);
    let owner = Owner {
        name: "shop/web",
        scope: "shop",
    };
    let mut route = Route::default();
    let mut protect =
        |keys| builder.apply_access_control(owner, &mut route, &settings(&keys), "8000");
    protect(json!({ "allow_from": ["192.0.2.0/24"], "max_body_size": "1k" })).unwrap();
    protect(json!({ "max_body_size": "10m" })).unwrap();
    protect(json!({ "allow_from": ["0.0.0.0/0"] })).unwrap_err();
    assert_eq!(route.access.max_body_bytes, Some(1024));
    assert_eq!(
        route.access.allow_from.unwrap(),
        ["192.0.2.0/24".parse().unwrap()]
    );
}

#[test]
fn backend_tls_applies_to_one_route_and_sends_only_dns_names_as_sni() {
    let compiled = compile(&[
        ("shop/web", json!({})),
        (
            "shop/web",
            json!({ "path": "/dns", "backend_tls": { "name": "web.internal" } }),
        ),
        (
            "shop/web",
            json!({ "path": "/uri", "backend_tls": { "name": "spiffe://shop/web" } }),
        ),
    ]);
    assert_eq!(backend_tls(&compiled, "/"), None);
    for (prefix, name, sni) in [
        ("/dns", "web.internal", "web.internal"),
        ("/uri", "spiffe://shop/web", ""),
    ] {
        let tls = backend_tls(&compiled, prefix).unwrap();
        assert_eq!(tls.names, [name]);
        assert_eq!(tls.server_name, sni);
    }
}

#[test]
fn insecure_does_not_disable_verification_that_the_service_requires() {
    let required = BackendTls {
        names: vec!["web.internal".into()],
        ..BackendTls::default()
    };
    let replicas = Replicas {
        tls: Some(required.clone()),
        ..Replicas::default()
    };
    let compiled = Fixture::with_service("web", replicas)
        .compile(&[("shop/web", json!({ "backend_tls": { "insecure": true } }))]);
    assert_eq!(backend_tls(&compiled, "/"), Some(&required));
}

#[test]
fn private_key_in_a_ca_secret_stays_out_of_the_table() {
    let ca = rcgen::generate_simple_self_signed(["ca.internal".to_owned()]).unwrap();
    let secret = ca.signing_key.serialize_pem() + &ca.cert.pem();
    let keys = json!({ "backend_tls": { "ca": "ca", "name": "web.internal" } });
    let compiled = Fixture::with_secret("ca", &secret).compile(&[("shop/web", keys)]);
    assert_eq!(backend_tls(&compiled, "/").unwrap().ca, Some(ca.cert.pem()));
}

#[test]
fn reads_stored_settings_of_shared_authentication() {
    let stored = include_str!("../../../../tests/fixtures/optional-members/shared-auth.json");
    let stored: Value = serde_json::from_str(stored).unwrap();
    assert_eq!(settings(&stored[0]).share_auth, ["shop"]);
    compile(&[("shop/web", stored[1].clone())]).assert_error("shop/web", "sso/login");
}
