//! Signs and verifies JSON Web Tokens with `jsonwebtoken`, on the `ring` that TLS already uses.
//!
//! The algorithm follows from the key, never from the token: RS256 for RSA and ES256 for P-256.

use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{ErrorKind, Result};
use jsonwebtoken::{
    Algorithm, DecodingKey, DecodingKeyKind, EncodingKey, Header, Validation, signature,
};
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair,
    RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents, UnparsedPublicKey,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Signs with ES256.
pub(super) fn sign(claims: &impl Serialize, key_id: &str, key: &EncodingKey) -> Result<String> {
    install_provider();
    let header = Header {
        kid: Some(key_id.to_owned()),
        typ: None,
        ..Header::new(Algorithm::ES256)
    };
    jsonwebtoken::encode(&header, claims, key)
}

/// `None` if none of the keys signed the token. The caller checks `exp` and `nbf` against its own clock.
pub(super) fn verify<'k, T: DeserializeOwned>(
    token: &str,
    keys: impl IntoIterator<Item = &'k DecodingKey>,
    issuer: &str,
    audiences: &[String],
) -> Option<orc_base::Result<T>> {
    install_provider();
    keys.into_iter().find_map(|key| {
        let mut validation = Validation::new(algorithm(key));
        validation.validate_exp = false;
        validation.set_issuer(&[issuer]);
        validation.set_audience(audiences);
        validation.set_required_spec_claims(&["iss", "aud"]);
        match jsonwebtoken::decode(token, key, &validation) {
            Ok(token) => Some(Ok(token.claims)),
            Err(error) => matches!(
                error.kind(),
                ErrorKind::InvalidIssuer
                    | ErrorKind::InvalidAudience
                    | ErrorKind::MissingRequiredClaim(_)
            )
            .then(|| Err(orc_base::Error::denied("invalid token issuer or audience"))),
        }
    })
}

fn algorithm(key: &DecodingKey) -> Algorithm {
    match key.kind() {
        DecodingKeyKind::RsaModulusExponent { .. } => Algorithm::RS256,
        DecodingKeyKind::SecretOrDer(_) => Algorithm::ES256,
    }
}

pub(super) fn key_pair(pkcs8: &[u8]) -> Result<EcdsaKeyPair> {
    EcdsaKeyPair::from_pkcs8(
        &ECDSA_P256_SHA256_FIXED_SIGNING,
        pkcs8,
        &SystemRandom::new(),
    )
    .map_err(|_| ErrorKind::InvalidEcdsaKey.into())
}

fn install_provider() {
    static RING: CryptoProvider = CryptoProvider {
        signer_factory: |_, key| Ok(Box::new(Signer(key_pair(key.as_bytes())?))),
        verifier_factory: |_, key| Ok(Box::new(Verifier(key.clone()))),
        key_utils: KeyUtils::new_unimplemented(),
    };
    // Fails only if a provider is already installed.
    let _ = RING.install_default();
}

struct Signer(EcdsaKeyPair);

impl JwtSigner for Signer {
    fn algorithm(&self) -> Algorithm {
        Algorithm::ES256
    }
}

impl signature::Signer<Vec<u8>> for Signer {
    fn try_sign(&self, message: &[u8]) -> signature::Result<Vec<u8>> {
        let signed = self.0.sign(&SystemRandom::new(), message);
        Ok(signed
            .map_err(|_| signature::Error::new())?
            .as_ref()
            .to_vec())
    }
}

struct Verifier(DecodingKey);

impl JwtVerifier for Verifier {
    fn algorithm(&self) -> Algorithm {
        algorithm(&self.0)
    }
}

impl signature::Verifier<Vec<u8>> for Verifier {
    fn verify(&self, message: &[u8], signed: &Vec<u8>) -> signature::Result<()> {
        match self.0.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                // Some providers write a leading zero (RFC 7518, 6.3.1.1), which ring rejects.
                let [n, e] = [n, e]
                    .map(|bytes| &bytes[bytes.iter().take_while(|&&byte| byte == 0).count()..]);
                RsaPublicKeyComponents { n, e }.verify(&RSA_PKCS1_2048_8192_SHA256, message, signed)
            }
            DecodingKeyKind::SecretOrDer(point) => {
                UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).verify(message, signed)
            }
        }
        .map_err(|_| signature::Error::new())
    }
}
