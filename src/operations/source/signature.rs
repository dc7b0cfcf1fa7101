//! Verifies the signature of a webhook's body while it arrives.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use hyper::HeaderMap;
use orc_base::id;
use ring::hmac;
use subtle::ConstantTimeEq as _;

/// Each has the HMAC of the body in hexadecimal.
const HEX_HEADERS: [&str; 3] = [
    "x-hub-signature-256",
    "x-gitea-signature",
    "x-forgejo-signature",
];

pub(crate) struct Signature<'h> {
    mac: hmac::Context,
    /// One of them must match.
    given: Vec<&'h str>,
    encode: fn(&[u8]) -> String,
}

impl<'h> Signature<'h> {
    /// `None` if the request has no signature that `secret` could have made.
    pub(crate) fn read(headers: &'h HeaderMap, secret: &str) -> Option<Self> {
        let header = |name: &str| headers.get(name)?.to_str().ok();
        let mac = |key: &[u8]| hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
        if let Some(given) = HEX_HEADERS.into_iter().find_map(header) {
            return Some(Self {
                mac: mac(secret.as_bytes()),
                given: vec![given.strip_prefix("sha256=").unwrap_or(given)],
                encode: id::hex,
            });
        }
        // GitLab's signing token follows Standard Webhooks. A replay only causes a poll, so any time is accepted.
        let key = BASE64_STANDARD
            .decode(secret.strip_prefix("whsec_")?)
            .ok()?;
        let mut mac = mac(&key);
        let (id, time) = (header("webhook-id")?, header("webhook-timestamp")?);
        mac.update(format!("{id}.{time}.").as_bytes());
        let given = header("webhook-signature")?.split(' ');
        Some(Self {
            mac,
            given: given.filter_map(|one| one.strip_prefix("v1,")).collect(),
            encode: |bytes| BASE64_STANDARD.encode(bytes),
        })
    }

    pub(crate) fn update(&mut self, body: &[u8]) {
        self.mac.update(body);
    }

    pub(crate) fn verify(self) -> bool {
        let expected = (self.encode)(self.mac.sign().as_ref());
        let matches = |given: &&str| given.as_bytes().ct_eq(expected.as_bytes()).into();
        self.given.iter().any(matches)
    }
}

/// The example of the Standard Webhooks libraries.
#[test]
fn verifies_a_signing_token() {
    let headers = HeaderMap::from_iter(
        [
            ("webhook-id", "msg_p5jXN8AQM9LWM0D4loKWxJek"),
            ("webhook-timestamp", "1614265330"),
            (
                "webhook-signature",
                "v1,old v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=",
            ),
        ]
        .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())),
    );
    let verify = |secret: &str, body: &str| {
        let mut signature = Signature::read(&headers, secret)?;
        signature.update(body.as_bytes());
        Some(signature.verify())
    };
    let (secret, body) = (
        "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw",
        r#"{"test": 2432232314}"#,
    );
    assert_eq!(verify(secret, body), Some(true));
    assert_eq!(verify(secret, "{}"), Some(false));
    assert_eq!(verify("whsec_AAAA", body), Some(false));
    assert_eq!(verify("a secret token", body), None);
}
