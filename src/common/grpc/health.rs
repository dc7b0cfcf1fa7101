//! The health checking protocol: <https://github.com/grpc/grpc/blob/master/doc/health-checking.md>.

use orc_base::{Context, Error, Result};

use crate::transport::{Connection, call_once};

/// An empty `service` checks the server as a whole.
pub async fn check(connection: impl Connection, service: &str) -> Result<()> {
    // prost encodes a bare value as a message whose field 1 it is, which fits both messages.
    let response = call_once(
        connection,
        "/grpc.health.v1.Health/Check",
        &service.to_owned(),
    )
    .await;
    let status = match response.context(|| "the gRPC health check failed")? {
        1_i32 => return Ok(()),
        2 => "NOT_SERVING",
        3 => "SERVICE_UNKNOWN",
        _ => "UNKNOWN",
    };
    Err(Error::internal(format!(
        "service unhealthy (responded with {status:?})"
    )))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};

    use super::*;
    use crate::transport::{Call, serve, status};

    #[tokio::test]
    async fn only_serving_is_healthy() {
        let handler = |mut call: Call| {
            async move {
                let response: &[u8] = match &*call.messages.try_next().await?.unwrap() {
                    b"" => b"\x08\x01",
                    b"\x0a\x02db" => b"\x08\x02",
                    _ => return Err(status("unknown service")),
                };
                Ok(stream::iter([Ok(response.into())]).boxed())
            }
            .boxed()
        };
        let probe = |service| {
            let (client, server) = tokio::io::duplex(1 << 16);
            tokio::spawn(serve(server, Arc::new(handler)));
            check(client, service)
        };
        probe("").await.unwrap();
        for (service, expected) in [("db", "NOT_SERVING"), ("other", "unknown service")] {
            let error = probe(service).await.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
