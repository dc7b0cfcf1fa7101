//! Property tests: arbitrary untrusted input never makes a parser panic.

use bytes::BytesMut;
use orc_notation::glob;
use orc_notation::name_filter::NameFilter;
use proptest::prelude::*;
use tokio_util::codec::Decoder;

use crate::convert::filter::{self, Filters};
use crate::convert::image::auth_from_header;
use crate::convert::mount::parse_bind;
use crate::convert::{create, path, time};
use crate::server::query::Query;
use crate::server::route::{find, split_version};
use crate::server::routes::endpoints;
use crate::stream::FrameDecoder;
use crate::wire::container::Config;

/// A valid request body with a few bytes changed.
fn mutated_body() -> impl Strategy<Value = Vec<u8>> {
    let good = br#"{"Image":"a","Cmd":["b"],"Env":["A=b"],"Healthcheck":{"Interval":1},"HostConfig":{"Binds":["/a:/b"],"PortBindings":{"80/tcp":[{"HostPort":"1"}]},"Mounts":[{"Type":"tmpfs","Target":"/t"}],"Memory":5},"NetworkingConfig":{"EndpointsConfig":{"n":{"Aliases":[]}}}}"#;
    let edits = proptest::collection::vec((0..good.len(), any::<u8>()), 0..6);
    edits.prop_map(move |edits| {
        let mut body = good.to_vec();
        for (at, byte) in edits {
            body[at] = byte;
        }
        body
    })
}

proptest! {
    #[test]
    fn bodies(body in mutated_body()) {
        match path::decode::<Config>(&body) {
            Ok(config) => drop(create::spec(&config, None)),
            Err(error) => prop_assert_eq!(error.kind(), orc_base::Kind::Invalid),
        }
    }

    #[test]
    fn texts(text in "\\PC{0,40}", other in "\\PC{0,40}") {
        let _ = path::decode::<Config>(text.as_bytes());
        let _ = Query::parse(&text);
        let _ = time::parse_parameter("t", &text, Default::default());
        let _ = auth_from_header(&text);
        let _ = parse_bind(&text);
        let _ = orc_notation::mount::tmpfs("/t", &text);
        let _ = glob::matches(&text, &other);
        let _ = NameFilter::new(&[&text]).map(|filter| filter.matches(&other));
        let _ = split_version(&text);
        let _ = find(endpoints(), "GET", &text);
        if let Ok(filters) = Filters::parse(&text) {
            let _ = filter::split_container_filters(filters, false, None);
        }
    }

    #[test]
    fn frames(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
        let mut buffer = BytesMut::from(&bytes[..]);
        while let Ok(Some(_)) = FrameDecoder.decode_eof(&mut buffer) {}
    }
}
