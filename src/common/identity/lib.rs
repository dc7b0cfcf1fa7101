//! Service identities: SPIFFE IDs, their X.509 certificates (X509-SVIDs) and the CA that signs them.
//!
//! Start at [`CertificateAuthority`], which signs an [`Svid`] for a [`Subject`]. This CA signs nothing else, and the
//! cluster port does not trust it.
//!
//! ```no_run
//! use orc_identity::{Authority, Key, Settings, Subject};
//!
//! let (settings, key) = ("lifetime=1h".parse::<Settings>()?, Key::generate()?);
//! let authority = Authority::parse(&Authority::generate()?)?;
//! let subject = Subject::service("shop", "api");
//! let svid = authority.sign(&subject, &key.public, settings.lifetime, orc_base::Time::EPOCH)?;
//! let files = svid.files(&key, &settings);
//! # Ok::<(), orc_base::Error>(())
//! ```

mod ca;
mod settings;
mod subject;
mod svid;

pub use crate::ca::CertificateAuthority;
pub use crate::settings::{DIRECTORY, DRIVER, LABEL, Settings};
pub use crate::subject::Subject;
pub use crate::svid::{File, Key, Svid};
