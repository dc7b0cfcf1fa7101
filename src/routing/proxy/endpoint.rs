//! A backend address, with its health, circuit breaker and connection pool.
//!
//! It is shared by all upstreams and routes that use the address without TLS.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use orc_host::ingress::table::Breaker;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::backend_tls::Connector;
use crate::pool::{Connection, IDLE_TIMEOUT, Pool};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Endpoint {
    pub(crate) address: SocketAddr,
    pub(crate) tls: Option<Arc<Connector>>,
    pub(crate) pool: Pool,
    health: Mutex<Health>,
    retired_token: CancellationToken,
}

#[derive(Default)]
struct Health {
    leases: u32,
    is_retired: bool,
    has_connected: bool,
    /// Why the last TLS handshake failed. Cleared on success.
    tls_error: Option<String>,
    /// When connecting last failed. Cleared on success.
    unreachable_at: Option<Instant>,
    /// Consecutive failures, counted on routes with a circuit breaker.
    failures: u32,
    /// While the breaker is open, the time of the ejection or of the last probe.
    ejected_at: Option<Instant>,
}

impl Endpoint {
    pub(crate) fn new(address: SocketAddr, tls: Option<Arc<Connector>>) -> Self {
        Self {
            address,
            tls,
            pool: Pool::default(),
            health: Mutex::default(),
            retired_token: CancellationToken::new(),
        }
    }

    /// Stops granting new leases.
    pub(crate) fn retire(&self) {
        self.health.lock().is_retired = true;
        self.retired_token.cancel();
        self.pool.clear();
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.health.lock().is_retired
    }

    pub(crate) fn tls_error(&self) -> Option<String> {
        self.health.lock().tls_error.clone()
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.health.lock().leases > 0
    }

    pub(crate) fn is_ejected(&self) -> bool {
        self.health.lock().ejected_at.is_some()
    }

    /// Whether it has never accepted a connection.
    pub(crate) fn is_starting(&self) -> bool {
        !self.health.lock().has_connected
    }

    /// `None` if it is retired or ejected, or if it failed to connect within the last `failure_cooldown`.
    pub(crate) fn lease(
        self: &Arc<Self>,
        breaker: Option<Breaker>,
        failure_cooldown: Duration,
        now: Instant,
    ) -> Option<Lease> {
        let mut health = self.health.lock();
        if health.is_retired
            || health
                .unreachable_at
                .is_some_and(|at| now - at < failure_cooldown)
        {
            return None;
        }
        let mut is_probe = false;
        if let (Some(breaker), Some(ejected_at)) = (breaker, &mut health.ejected_at) {
            if now - *ejected_at < breaker.cooldown {
                return None;
            }
            // If the probe never reports, the next one follows after another cooldown.
            (*ejected_at, is_probe) = (now, true);
        }
        health.leases += 1;
        Some(Lease {
            endpoint: self.clone(),
            breaker,
            is_probe,
            connection: None,
        })
    }
}

/// One request's use of an endpoint.
pub(crate) struct Lease {
    pub(crate) endpoint: Arc<Endpoint>,
    breaker: Option<Breaker>,
    is_probe: bool,
    /// Returned to the pool when the lease is dropped.
    pub(crate) connection: Option<Connection>,
}

impl Lease {
    /// Gives up at `deadline`, or when the endpoint is removed from the table.
    pub(crate) async fn connect(&self, h2: bool, deadline: Option<Instant>) -> Option<Connection> {
        let endpoint = &self.endpoint;
        let limit = Instant::now() + CONNECT_TIMEOUT;
        let limit = deadline.map_or(limit, |deadline| deadline.min(limit));
        let connect = timeout_at(
            limit,
            endpoint
                .pool
                .connect(endpoint.address, endpoint.tls.as_deref(), h2),
        );
        let (connection, tls_error) =
            match endpoint.retired_token.run_until_cancelled(connect).await {
                Some(Ok(Ok(connection))) => (Some(connection), None),
                Some(Ok(Err(error))) if error.kind() == std::io::ErrorKind::InvalidData => {
                    (None, Some(error.to_string()))
                }
                _ => (None, None),
            };
        let mut health = endpoint.health.lock();
        health.tls_error = tls_error;
        health.has_connected |= connection.is_some();
        health.unreachable_at = connection.is_none().then(Instant::now);
        connection
    }

    /// Reports a request's outcome to the circuit breaker.
    pub(crate) fn report(&self, has_failed: bool) {
        let Some(breaker) = self.breaker else { return };
        let mut health = self.endpoint.health.lock();
        // A request that started before the ejection is no evidence of recovery.
        if health.ejected_at.is_some() && !self.is_probe {
            return;
        }
        health.failures = if has_failed {
            health.failures.saturating_add(1)
        } else {
            0
        };
        let is_open = has_failed && (self.is_probe || health.failures >= breaker.failures);
        health.ejected_at = is_open.then(Instant::now);
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let is_retired = {
            let mut health = self.endpoint.health.lock();
            health.leases -= 1;
            health.is_retired
        };
        match self.connection.take() {
            Some(Connection::Http1(sender)) if is_retired || sender.is_closed() => {}
            Some(Connection::Http1(sender)) if sender.is_ready() => self.endpoint.pool.put(sender),
            // The connection's task has yet to finish the exchange.
            Some(Connection::Http1(mut sender)) => {
                let endpoint = self.endpoint.clone();
                tokio::spawn(async move {
                    if let Ok(Ok(())) = timeout(IDLE_TIMEOUT, sender.ready()).await {
                        endpoint.pool.put(sender);
                    }
                });
            }
            Some(Connection::Http2(_)) | None => {}
        }
    }
}
