//! Tests against a server that answers as providers do.

use orc_host::backup::{Location, S3Credentials};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::*;

type Answer = (&'static str, &'static str);

/// Runs `test` against a server that answers the head of each request, which has no body.
fn with_bucket(
    mut answer: impl FnMut(&str) -> Answer + Send + 'static,
    test: impl FnOnce(&Bucket),
) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    runtime.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (mut stream, mut head) = (BufReader::new(stream), String::new());
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let (status, body) = answer(&head);
            let response = format!(
                "HTTP/1.1 {status}\r\nETag: \"1\"\r\nLast-Modified: Mon, 04 Jan 2027 00:00:00 GMT\r\n\
                 Connection: close\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    let repository = Repository {
        location: Location::S3 {
            endpoint: endpoint.clone(),
            bucket: "b".into(),
            prefix: "p".into(),
        },
        password: String::new(),
        region: None,
        credentials: Some(S3Credentials {
            key_id: "id".into(),
            secret: "secret".into(),
            token: None,
        }),
    };
    let _context = runtime.enter();
    test(&Bucket::new(&endpoint, "b", "p", &repository, Reporter::default()).unwrap());
}

#[test]
fn a_write_outlasts_slow_down() {
    let refusal = ("503 Slow Down", "<Error><Code>SlowDown</Code></Error>");
    // More than the 10 retries that `object_store` makes by default.
    let mut refusals = std::iter::repeat_n(refusal, 12);
    with_bucket(
        move |_| refusals.next().unwrap_or(("200 OK", "")),
        |bucket| bucket.write("data/pack", Vec::new(), false).unwrap(),
    );
}

#[test]
fn a_strict_server_gets_its_region_a_checksum_and_single_deletes() {
    let answer = |head: &str| match head.split(' ').next().unwrap() {
        _ if !head.contains("/fr-par/s3/aws4_request") => (
            "400 Bad Request",
            "<Error><Code>AuthorizationHeaderMalformed</Code><Region>fr-par</Region></Error>",
        ),
        "GET" => ("200 OK", "text"),
        // The MD5 of nothing.
        "PUT" if head.contains("content-md5: 1B2M2Y8AsgTpgAmY7PhCfg==") => ("200 OK", ""),
        "DELETE" => ("204 No Content", ""),
        _ => ("400 Bad Request", ""),
    };
    with_bucket(answer, |bucket| {
        assert_eq!(bucket.read("config", None).unwrap(), "text");
        bucket.write("locks/a", Vec::new(), false).unwrap();
        bucket.remove("locks/a").unwrap();
    });
}

#[test]
fn endpoints_of_aws_name_their_region() {
    for (host, region) in [
        ("s3.eu-west-1.amazonaws.com", Some("eu-west-1")),
        ("s3-eu-west-1.amazonaws.com", Some("eu-west-1")),
        ("s3.dualstack.eu-west-1.amazonaws.com", Some("eu-west-1")),
        ("s3-fips.us-east-2.amazonaws.com", Some("us-east-2")),
        ("s3-fips-us-gov-west-1.amazonaws.com", Some("us-gov-west-1")),
        ("s3.cn-north-1.amazonaws.com.cn", Some("cn-north-1")),
        (
            "bucket.vpce-1a-5e.s3.us-east-2.vpce.amazonaws.com",
            Some("us-east-2"),
        ),
        ("s3.amazonaws.com", None),
        ("s3-external-1.amazonaws.com", None),
        ("s3.fr-par.scw.cloud", None),
    ] {
        assert_eq!(named_region(&format!("https://{host}")), region, "{host}");
    }
}
