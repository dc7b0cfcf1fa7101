//! Turns a request into a response, independent of sockets.
//!
//! `hickory-server` decodes requests and encodes responses, including EDNS and truncation. Local
//! names are answered synchronously; only queries for an upstream server have to wait.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hickory_proto::op::{
    Edns, Header, Message, MessageType, Metadata, OpCode, Query, ResponseCode,
};
use hickory_proto::rr::rdata::{CNAME, PTR, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record};
use hickory_proto::serialize::binary::{BinDecodable, BinEncoder};
use hickory_server::net::xfer::Protocol;
use hickory_server::server::Request;
use hickory_server::zone_handler::MessageResponseBuilder;
use orc_base::{Error, Id, Result};
use tokio::sync::watch;

use crate::dns::answer::{Answer, Upstream};
use crate::dns::forward::{Forwarder, UpstreamQuery};
use crate::dns::zone::{Source, Zone, is_short_name};

/// The largest UDP response that is not fragmented on common networks.
const MAX_UDP_PAYLOAD: u16 = 1232;
/// In seconds. Short, because a recreated container has a new address and a local query costs only
/// microseconds.
const TTL: u32 = 1;
/// All targets of a service have the same SRV weight.
const SRV_WEIGHT: u16 = 100;

/// The container that a listener serves.
#[derive(Debug)]
pub(super) struct Owner {
    pub(super) container: Id,
    pub(super) namespace: PathBuf,
}

/// Answers the queries of one listener.
#[derive(Debug)]
pub(super) struct Handler {
    zone: watch::Receiver<Zone>,
    forwarder: Arc<Forwarder>,
    /// `None` on a gateway, where the source address identifies the client.
    owner: Option<Owner>,
}

pub(super) enum Outcome {
    Ignore,
    Respond(Vec<u8>),
    Forward(Box<PendingQuery>),
}

/// A query that needs an upstream server.
pub(super) struct PendingQuery {
    request: Request,
    upstream: Upstream,
    /// The name to look up instead of the requested one, for an `ExternalName` service.
    target: Option<String>,
}

impl Handler {
    pub(super) fn new(
        zone: watch::Receiver<Zone>,
        forwarder: Arc<Forwarder>,
        owner: Option<Owner>,
    ) -> Self {
        Self {
            zone,
            forwarder,
            owner,
        }
    }

    pub(super) fn handle(&self, message: &[u8], client: SocketAddr, protocol: Protocol) -> Outcome {
        // Shared by all listeners, so that new clients do not all start with the same replica.
        static ROTATION: AtomicUsize = AtomicUsize::new(0);
        let request = match decode(message, client, protocol) {
            Ok(request) => request,
            Err(outcome) => return outcome,
        };
        let source = match &self.owner {
            Some(owner) => Source::Container(&owner.container),
            None => Source::Address(client.ip()),
        };
        let rotation = ROTATION.fetch_add(1, Ordering::Relaxed);
        let answer = self
            .zone
            .borrow()
            .resolve(source, question(&request), rotation);
        let forward = |request, upstream, target| {
            Outcome::Forward(Box::new(PendingQuery {
                request,
                upstream,
                target,
            }))
        };
        let no_error = ResponseCode::NoError;
        Outcome::Respond(match answer {
            Answer::Addresses(all) => encode(&request, no_error, all.into_iter().map(RData::from)),
            Answer::Ptr(name) => encode(&request, no_error, fqdn(&name).map(PTR).map(RData::PTR)),
            Answer::Cname(name) => {
                encode(&request, no_error, fqdn(&name).map(CNAME).map(RData::CNAME))
            }
            Answer::Txt(text) => encode(
                &request,
                no_error,
                TXT::try_new(std::iter::once(text.into_bytes())).map(RData::TXT),
            ),
            Answer::Srv(all) => {
                let records = all
                    .iter()
                    .filter_map(|(port, name)| Some(SRV::new(0, SRV_WEIGHT, *port, fqdn(name)?)));
                encode(&request, no_error, records.map(RData::SRV))
            }
            Answer::NoData => encode(&request, no_error, []),
            Answer::NxDomain => encode(&request, ResponseCode::NXDomain, []),
            Answer::Refused => encode(&request, ResponseCode::Refused, []),
            Answer::Forward(upstream) => return forward(request, upstream, None),
            Answer::ForwardAlias(name, upstream) => return forward(request, upstream, Some(name)),
        })
    }

    /// The upstream server's response, or `SERVFAIL`.
    pub(super) async fn forward(&self, pending: &PendingQuery) -> Vec<u8> {
        let request = &pending.request;
        let response = match &pending.target {
            None => {
                self.query_upstream(pending, request.as_slice().to_vec())
                    .await
            }
            Some(target) => {
                let addresses = self.resolve_upstream(pending, target).await;
                addresses.map(|all| {
                    encode(
                        request,
                        ResponseCode::NoError,
                        all.into_iter().map(RData::from),
                    )
                })
            }
        };
        // systemd-resolved answers such a name with `SERVFAIL`, and a host that is offline not at all.
        let is_failure = |reply: &Vec<u8>| {
            Header::from_bytes(reply)
                .is_ok_and(|header| header.metadata.response_code != ResponseCode::NoError)
        };
        if pending.target.is_none()
            && is_short_name(question(request))
            && response.as_ref().ok().is_none_or(is_failure)
        {
            return encode(request, ResponseCode::NXDomain, []);
        }
        response.unwrap_or_else(|error| {
            tracing::debug!(%error, query = %question(request), "forward a DNS query");
            pending.servfail()
        })
    }

    async fn query_upstream(&self, pending: &PendingQuery, message: Vec<u8>) -> Result<Vec<u8>> {
        let exchange = UpstreamQuery {
            message,
            protocol: pending.request.protocol(),
            namespace: self.owner.as_ref().map(|owner| owner.namespace.clone()),
        };
        self.forwarder.query(&pending.upstream, exchange).await
    }

    /// Stub resolvers do not follow a bare CNAME, so an alias is answered with its target's addresses.
    async fn resolve_upstream(&self, pending: &PendingQuery, target: &str) -> Result<Vec<IpAddr>> {
        let invalid = || Error::invalid(format!("`{target}` is not a valid DNS name"));
        let kind = question(&pending.request).query_type();
        let mut query = Message::new(0, MessageType::Query, OpCode::Query);
        query.metadata.recursion_desired = true;
        query.add_query(Query::query(fqdn(target).ok_or_else(invalid)?, kind));
        let reply = self
            .query_upstream(pending, query.to_vec().map_err(|_| invalid())?)
            .await?;
        let reply = Message::from_vec(&reply)
            .map_err(|error| Error::invalid(format!("malformed response: {error}")))?;
        Ok(reply
            .answers
            .iter()
            .filter_map(|record| record.data.ip_addr())
            .collect())
    }
}

impl PendingQuery {
    /// The `SERVFAIL` response to this query.
    pub(super) fn servfail(&self) -> Vec<u8> {
        encode(&self.request, ResponseCode::ServFail, [])
    }
}

/// Accepts a standard query with exactly one question.
fn decode(message: &[u8], client: SocketAddr, protocol: Protocol) -> Result<Request, Outcome> {
    let Header { metadata, counts } = Header::from_bytes(message).map_err(|_| Outcome::Ignore)?;
    let reject = |code| {
        let response = Message::error_msg(metadata.id, metadata.op_code, code);
        response.to_vec().map_or(Outcome::Ignore, Outcome::Respond)
    };
    if metadata.message_type == MessageType::Response {
        return Err(Outcome::Ignore);
    }
    if metadata.op_code != OpCode::Query {
        return Err(reject(ResponseCode::NotImp));
    }
    // This bounds the cost of decoding. A query carries at most an SOA (IXFR), an OPT and a TSIG.
    if counts.queries != 1 || counts.answers > 0 || counts.authorities > 1 || counts.additionals > 2
    {
        return Err(reject(ResponseCode::FormErr));
    }
    let request = Request::from_bytes(message.to_vec(), client, protocol)
        .map_err(|_| reject(ResponseCode::FormErr))?;
    // RFC 6891, 6.1.3.
    if request.version() > 0 {
        return Err(Outcome::Respond(encode(
            &request,
            ResponseCode::BADVERS,
            [],
        )));
    }
    Ok(request)
}

/// The only question of a request that passed [`decode`].
fn question(request: &Request) -> &Query {
    request.queries.queries()[0].original()
}

/// From raw labels: container names need not be valid host names.
fn fqdn(name: &str) -> Option<Name> {
    Name::from_labels(name.split('.').map(str::as_bytes)).ok()
}

/// Records that do not fit are left out and the response is marked as truncated.
fn encode(request: &Request, code: ResponseCode, data: impl IntoIterator<Item = RData>) -> Vec<u8> {
    let name = question(request).name();
    let records: Vec<Record> = data
        .into_iter()
        .map(|data| Record::from_rdata(name.clone(), TTL, data))
        .collect();
    let mut metadata = Metadata::response_from_request(&request.metadata);
    metadata.response_code = code;
    metadata.recursion_available = true;
    metadata.authoritative = matches!(code, ResponseCode::NoError | ResponseCode::NXDomain);
    let edns = request.edns.is_some().then(|| {
        let mut edns = Edns::new();
        edns.set_max_payload(MAX_UDP_PAYLOAD);
        edns
    });
    let mut bytes = Vec::new();
    let mut encoder = BinEncoder::new(&mut bytes);
    if request.protocol() == Protocol::Udp {
        encoder.set_max_size(request.max_payload().min(MAX_UDP_PAYLOAD));
    }
    let response = MessageResponseBuilder::new(&request.queries, edns.as_ref()).build(
        metadata,
        &records,
        [],
        [],
        [],
    );
    match response.destructive_emit(&mut encoder) {
        Err(error) if !records.is_empty() => {
            tracing::debug!(%error, %name, "encode a DNS response");
            encode(request, ResponseCode::ServFail, [])
        }
        // A header and one question always fit.
        _ => {
            encoder.trim();
            bytes
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use hickory_proto::rr::RecordType;
    use hickory_proto::serialize::binary::BinDecoder;

    use super::*;

    const CLIENT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 4000);

    fn query(payload: Option<u16>) -> Vec<u8> {
        let mut message = Message::new(7, MessageType::Query, OpCode::Query);
        message.add_query(Query::query(fqdn("WeB").unwrap(), RecordType::A));
        if let Some(size) = payload {
            message.edns.insert(Edns::new()).set_max_payload(size);
        }
        message.to_vec().unwrap()
    }

    /// The response to `message` when its name has 200 addresses.
    fn response(message: &[u8], protocol: Protocol) -> Option<Vec<u8>> {
        let records = (0..200).map(|last| Ipv4Addr::new(10, 0, 0, last).into());
        match decode(message, CLIENT, protocol) {
            Ok(request) => Some(encode(&request, ResponseCode::NoError, records)),
            Err(Outcome::Respond(bytes)) => Some(bytes),
            Err(_) => None,
        }
    }

    #[test]
    fn udp_responses_are_truncated_to_the_advertised_size() {
        for (payload, limit) in [
            (None, 512),
            (Some(100), 512),
            (Some(1000), 1000),
            (Some(9000), 1232),
        ] {
            let query = query(payload);
            let bytes = response(&query, Protocol::Udp).unwrap();
            let mut decoder = BinDecoder::new(&bytes);
            let reply = Message::read(&mut decoder).unwrap();
            assert!(reply.metadata.truncation && bytes.len() <= limit);
            assert!(reply.answers.len() * 16 > limit - 100);
            assert!(decoder.is_empty(), "a partial record is left");
            assert_eq!(reply.edns.is_some(), payload.is_some());
            assert_eq!(reply.queries[0].name().to_ascii(), "WeB.");
            let reply = Message::from_vec(&response(&query, Protocol::Tcp).unwrap()).unwrap();
            assert_eq!(
                (reply.metadata.truncation, reply.answers.len()),
                (false, 200)
            );
        }
    }

    #[test]
    fn malformed_queries_are_rejected_and_responses_ignored() {
        for (case, at, value, code) in [
            ("a response", 2, 0x81, None),
            ("an update", 2, 0x28, Some(4)),
            ("no question", 5, 0, Some(1)),
            ("two questions", 5, 2, Some(1)),
            ("a label past the end", 12, 63, Some(1)),
            ("a forward pointer", 12, 0xc0, Some(1)),
            ("EDNS version 1", 27, 1, Some(16)),
        ] {
            let mut message = query(Some(1232));
            message[at] = value;
            let reply =
                response(&message, Protocol::Udp).map(|bytes| Message::from_vec(&bytes).unwrap());
            assert_eq!(
                reply.map(|reply| u16::from(reply.metadata.response_code)),
                code,
                "{case}"
            );
        }
        assert_eq!(response(&query(None)[..11], Protocol::Udp), None);
    }

    proptest::proptest! {
        #[test]
        fn a_damaged_query_gets_a_bounded_response(damage in proptest::collection::vec((3usize..32, 0u8..), 0..4), tail: Vec<u8>) {
            let mut message = query(Some(4096));
            for (at, value) in damage {
                message[at] = value;
            }
            message.extend(tail);
            let bytes = response(&message, Protocol::Udp).unwrap();
            proptest::prop_assert!(bytes.len() <= 1232 && bytes[..2] == message[..2]);
        }
    }
}
