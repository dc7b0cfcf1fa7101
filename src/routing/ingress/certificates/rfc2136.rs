//! Changes records with DNS UPDATE (RFC 2136), signed with TSIG (RFC 8945), over TCP.

use std::collections::BTreeSet;
use std::net::IpAddr;

use hickory_proto::op::{Message, ResponseCode, update_message};
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::rdata::tsig::TsigAlgorithm;
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordSet, RecordType, TSigner};
use orc_base::clock::SystemClock;
use orc_base::{Clock as _, Context as _, Error, Result};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::config::acme::{Algorithm, Rfc2136};

/// Short, because a name and its wildcard are validated with the same record name, one after the other.
const TTL_SECONDS: u32 = 10;
/// The permitted clock difference that RFC 8945 recommends.
const FUDGE_SECONDS: u16 = 300;

/// The primary server of a zone.
pub(crate) struct Primary {
    address: String,
    zone: Name,
    signer: TSigner,
}

impl Primary {
    pub(super) fn new(zone: &str, settings: &Rfc2136, key: Vec<u8>) -> Result<Self> {
        let algorithm = match settings.algorithm {
            Algorithm::Sha256 => TsigAlgorithm::HmacSha256,
            Algorithm::Sha384 => TsigAlgorithm::HmacSha384,
            Algorithm::Sha512 => TsigAlgorithm::HmacSha512,
        };
        Ok(Self {
            address: settings.address(),
            zone: absolute(zone)?,
            signer: TSigner::new(key, algorithm, absolute(&settings.key_name)?, FUDGE_SECONDS)
                .map_err(invalid)?,
        })
    }

    /// Adds or deletes one TXT value of `name`, leaving its other values unchanged.
    pub(super) async fn update(&self, name: &str, value: &str, is_present: bool) -> Result<()> {
        let data = RData::TXT(TXT::try_new(std::iter::once(value.as_bytes())).map_err(invalid)?);
        let records = RecordSet::from(Record::from_rdata(absolute(name)?, TTL_SECONDS, data));
        let message = if is_present {
            unless_alias(
                update_message::append(records, self.zone.clone(), false, false),
                absolute(name)?,
            )
        } else {
            update_message::delete_by_rdata(records, self.zone.clone(), false)
        };
        self.send(message)
            .await
            .context(|| format!("DNS server {}", self.address))
    }

    /// Replaces the A and AAAA records of `name` in one atomic update.
    pub(super) async fn set_addresses(
        &self,
        name: &str,
        ttl: u32,
        addresses: &BTreeSet<IpAddr>,
    ) -> Result<()> {
        let name = absolute(name)?;
        let delete = |kind| {
            update_message::delete_rrset(
                Record::update0(name.clone(), 0, kind),
                self.zone.clone(),
                false,
            )
        };
        let mut message = unless_alias(delete(RecordType::A), name.clone());
        // An update uses the authority section for its changes.
        message
            .authorities
            .extend(delete(RecordType::AAAA).authorities);
        message.authorities.extend(
            addresses
                .iter()
                .map(|ip| Record::from_rdata(name.clone(), ttl, RData::from(*ip))),
        );
        self.send(message)
            .await
            .context(|| format!("DNS server {}", self.address))
    }

    async fn send(&self, mut message: Message) -> Result<()> {
        let verifier = message
            .finalize(&self.signer, SystemClock.now().secs().unsigned_abs())
            .map_err(invalid)?;
        let request = message.to_vec().map_err(invalid)?;
        let length = u16::try_from(request.len()).map_err(invalid)?.to_be_bytes();
        let mut stream = TcpStream::connect(self.address.as_str()).await?;
        stream
            .write_all(&[&length[..], &request[..]].concat())
            .await?;
        let mut bytes = vec![0; usize::from(stream.read_u16().await?)];
        stream.read_exact(&mut bytes).await?;
        let response = Message::from_vec(&bytes).map_err(invalid)?;
        let code = response.metadata.response_code;
        if code == ResponseCode::YXRRSet {
            return Err(Error::conflict(
                "the name has a CNAME record, which excludes all others: remove it from the zone",
            ));
        }
        if code != ResponseCode::NoError {
            let error = response
                .signature
                .and_then(|signature| signature.data.error);
            let reason = error.map_or_else(|| format!("{code:?}"), |error| format!("{error:?}"));
            return Err(Error::denied(format!(
                "the update was refused with {}: check the zone, the TSIG key and this host's clock",
                reason.to_uppercase()
            )));
        }
        if verifier.is_none_or(|mut verifier| verifier.verify(&bytes).is_err()) {
            return Err(Error::denied("the response has no valid TSIG signature"));
        }
        Ok(())
    }
}

/// Adds the prerequisite that `name` has no CNAME (section 2.4.3). Without it, a server ignores a record beside
/// a CNAME and reports success (section 3.4.2.2).
fn unless_alias(mut message: Message, name: Name) -> Message {
    let mut prerequisite = Record::update0(name, 0, RecordType::CNAME);
    prerequisite.dns_class = DNSClass::NONE;
    // An update uses the answer section for its prerequisites.
    message.answers.push(prerequisite);
    message
}

fn absolute(name: &str) -> Result<Name> {
    Name::from_ascii(format!(
        "{}.",
        name.trim_end_matches('.').to_ascii_lowercase()
    ))
    .map_err(invalid)
}

fn invalid(error: impl std::fmt::Display) -> Error {
    Error::invalid(error.to_string())
}
