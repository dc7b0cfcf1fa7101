//! Expected values come from "Moving a project" in `docs/reference/routes.md`.

use orc_base::dirs::Dirs;
use serde_json::json;

use super::*;
use crate::fixture::certificate;

const HOST: &str = "www.shop.example";
const SERVER: &str = "https://ca.invalid/dir";

fn store(settings: &Value) -> (CertificateStore, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let vault = crate::host_vault(&Dirs::new(directory.path(), "/nonexistent"));
    let config = Config::parse(settings).unwrap();
    (CertificateStore { vault, config }, directory)
}

async fn hand_over(
    from: &CertificateStore,
    to: &CertificateStore,
    present: &str,
) -> Result<Config> {
    let request = CertificateHandover {
        hosts: [HOST.to_owned()].into(),
        to_cluster: true,
    };
    let handover = Handover {
        request: &request,
        from,
        to,
        present: [present.to_owned()].into(),
        hooks: Path::new("/nonexistent"),
    };
    handover.run().await?;
    adopted::effective(&*to.vault, &to.config).await
}

#[tokio::test]
async fn the_newest_certificate_moves_with_its_settings_and_key() {
    let (from, _from) =
        store(&json!({ "acme-dns": [{ "zone": "other.example", "hook": "/hook" }] }));
    let (to, _to) = store(&json!({ "acme-email": "ops@shop.example" }));
    let stored =
        include_str!("../../../../../tests/fixtures/optional-members/adopted-settings.json");
    from.vault.save(adopted::NAME, stored).await.unwrap();
    from.vault.save("adopted-key-0123", "a2V5").await.unwrap();
    let (name, newest) = (certificate_name(HOST, SERVER), certificate(HOST, 90).chain);
    for text in [newest.clone(), certificate(HOST, 30).chain] {
        from.vault.save(&name, &text).await.unwrap();
        let config = hand_over(&from, &to, "a.localhost").await.unwrap();
        assert_eq!(to.vault.load(&name).await.unwrap().unwrap(), newest);
        assert_eq!(config.acme_directory, SERVER);
        assert_eq!(config.acme_email, to.config.acme_email);
        assert_eq!(config.acme_dns.len(), 1);
        let key = &config.acme_dns[0].rfc2136.as_ref().unwrap().key_from;
        assert_eq!(key_text(&*to.vault, key).await.unwrap(), "a2V5");
    }
}

#[tokio::test]
async fn the_destinations_own_server_wins() {
    let account = json!({ "key-id": "a", "key-from": "/nonexistent" });
    let (from, _from) = store(&json!({ "acme-directory": SERVER, "acme-eab": account }));
    let (to, _to) = store(&json!({ "acme-directory": "https://other.invalid/dir" }));
    assert_eq!(
        hand_over(&from, &to, "blog.example").await.unwrap(),
        to.config
    );
}

#[tokio::test]
async fn a_move_that_would_break_renewals_is_refused() {
    for (settings, expected) in [
        (
            json!({ "acme-directory": SERVER }),
            "blog.example would get",
        ),
        (json!({ "acme-challenge": "tls-alpn-01" }), "TLS-ALPN-01"),
        (json!({ "local-domains": ["example"] }), "the local CA"),
        (
            json!({ "acme-dns": [{ "zone": "shop.example", "hook": "/etc/hook" }] }),
            "install it as /nonexistent/hook",
        ),
        (
            json!({ "acme-eab": { "key-id": "a", "key-from": "/nonexistent" } }),
            "key-from",
        ),
    ] {
        let ((from, _from), (to, _to)) = (store(&settings), store(&json!({})));
        let error = hand_over(&from, &to, "blog.example").await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        assert_eq!(to.vault.load(adopted::NAME).await.unwrap(), None);
    }
}

#[tokio::test]
async fn an_unrelated_setting_does_not_choose_another_ca() {
    for own in [
        json!({ "acme-challenge": "tls-alpn-01" }),
        json!({ "local-domains": ["lan"] }),
    ] {
        let ((from, _from), (to, _to)) = (store(&json!({})), store(&own));
        let earlier = json!({ "acme-directory": SERVER }).to_string();
        to.vault.save(adopted::NAME, &earlier).await.unwrap();
        let error = hand_over(&from, &to, "a.localhost").await.unwrap_err();
        assert!(error.to_string().contains(SERVER), "{error}");
    }
}
