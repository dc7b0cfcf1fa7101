//! A node's WireGuard key.

use std::fmt;

use boringtun::x25519;
use orc_host::network::cluster::PublicKey;
use serde::{Deserialize, Serialize};

/// A node's static Curve25519 key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrivateKey(pub(super) [u8; 32]);

impl PrivateKey {
    pub fn generate() -> Self {
        Self(orc_base::id::random_bytes())
    }

    pub fn public(&self) -> PublicKey {
        PublicKey(x25519::PublicKey::from(&self.secret()).to_bytes())
    }

    pub(super) fn secret(&self) -> x25519::StaticSecret {
        self.0.into()
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Alice's key pair of RFC 7748, section 6.1.
    #[test]
    fn derives_the_public_key() {
        let hex = "77076d0a7318a57d3c16c17251b26645df4c2f87ebc0992ab177fba51db92c2a";
        let byte = |at: usize| u8::from_str_radix(&hex[2 * at..2 * at + 2], 16).unwrap();
        assert_eq!(
            orc_base::id::hex(&PrivateKey(std::array::from_fn(byte)).public().0),
            "8520f0098930a754748b7ddcb43ef75a0dbf3a0d26381af4eba4a98eaa9b4e6a"
        );
    }
}
