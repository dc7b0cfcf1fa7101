//! Forwards a request: chooses the upstream and the endpoint, waits if none is available, and retries.
//!
//! A request that an endpoint may have processed is retried only if its method is idempotent.

use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Response, StatusCode};
use orc_host::ingress::policies::RoutePolicies;
use orc_host::ingress::table::Policy;
use tokio::time::{Instant, sleep, timeout_at};

use crate::attempt::{Failure, OutboundRequest, ResponseTimeout};
use crate::endpoint::Lease;
use crate::pool::{IDLE_TIMEOUT, SendError};
use crate::route::Route;
use crate::state::State;
use crate::table::Table;
use crate::upstream::{ActiveRequest, Cursor, Upstream};
use crate::{affinity, headers};

/// How often a request is resent because its connection closed, in addition to the policy's retries.
const MAX_RESENDS: u8 = 3;
/// The delay before each of the policy's retries.
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// The minimum and maximum delay between a waiting request's connection attempts.
const POLL_DELAYS: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(40));
/// A request that cannot be retried avoids a connection that the endpoint may be closing as idle.
const MAX_IDLE_WITHOUT_RETRY: Duration = Duration::from_secs(1);

pub(crate) struct BackendResponse {
    pub(crate) response: Response<Incoming>,
    pub(crate) lease: Lease,
    pub(crate) active: ActiveRequest,
}

/// The forwarding state of one request.
pub(crate) struct Forwarder<'a> {
    state: &'a State,
    request: &'a OutboundRequest,
    policy: &'a Policy,
    start: Instant,
    /// The generation of the table that the following fields come from.
    generation: u64,
    network_policies: Option<Arc<RoutePolicies>>,
    /// The route, as long as its backends determine the upstream.
    route: Option<Arc<Route>>,
    active: ActiveRequest,
    stable: Option<Arc<Upstream>>,
    cursor: Cursor,
    retries: u8,
    resends: u8,
    /// The failure of the latest attempt on this upstream.
    failure: Option<Failure>,
    /// Whether that failure has been added to the upstream's counters.
    is_counted: bool,
    has_raised_demand: bool,
}

/// `None` if `time` is so long that it never expires.
fn checked_deadline(start: Instant, time: Duration) -> Option<Instant> {
    (time.as_secs() < u64::from(u32::MAX)).then(|| start + time)
}

/// The upstream of the backend that the session's cookie names, or else of the next one, and its stable counterpart.
fn choose(
    table: &Table,
    route: &Route,
    request: &OutboundRequest,
) -> Option<(Arc<Upstream>, Option<Arc<Upstream>>)> {
    let pinned = route.spec.policy.affinity.as_ref().and_then(|spec| {
        route.spec.backends.iter().find(|backend| {
            let upstream = table.upstreams.get(&backend.upstream);
            backend.weight > 0
                && upstream.is_some_and(|upstream| {
                    affinity::preferred(spec, &request.headers, upstream).is_some()
                })
        })
    });
    let backend = pinned.or_else(|| route.next_backend())?;
    let stable = backend
        .stable
        .as_ref()
        .and_then(|name| table.upstreams.get(name));
    Some((
        table.upstreams.get(&backend.upstream)?.clone(),
        stable.cloned(),
    ))
}

impl<'a> Forwarder<'a> {
    /// Forwards to one of the route's backends.
    pub(crate) fn for_route(
        state: &'a State,
        table: &Table,
        route: &'a Arc<Route>,
        request: &'a OutboundRequest,
        start: Instant,
    ) -> Option<Self> {
        let (upstream, stable) = choose(table, route, request)?;
        let mut forwarder = Self::new(state, table, upstream, &route.spec.policy, request, start);
        (forwarder.route, forwarder.stable) = (Some(route.clone()), stable);
        if let Some(spec) = &route.spec.policy.affinity {
            forwarder.cursor.next =
                affinity::preferred(spec, &request.headers, &forwarder.active.upstream);
        }
        Some(forwarder)
    }

    /// Forwards to the upstream `name`.
    pub(crate) fn for_upstream(
        state: &'a State,
        name: &str,
        policy: &'a Policy,
        request: &'a OutboundRequest,
    ) -> Option<Self> {
        let table = state.table();
        let upstream = table.upstreams.get(name)?.clone();
        Some(Self::new(
            state,
            &table,
            upstream,
            policy,
            request,
            Instant::now(),
        ))
    }

    fn new(
        state: &'a State,
        table: &Table,
        upstream: Arc<Upstream>,
        policy: &'a Policy,
        request: &'a OutboundRequest,
        start: Instant,
    ) -> Self {
        Self {
            state,
            request,
            policy,
            start,
            generation: table.generation,
            network_policies: table.policies.clone(),
            route: None,
            active: ActiveRequest::new(upstream),
            stable: None,
            cursor: Cursor::default(),
            retries: policy.retries,
            resends: MAX_RESENDS,
            failure: None,
            is_counted: false,
            has_raised_demand: false,
        }
    }

    /// On failure, returns the status that the proxy should respond with.
    pub(crate) async fn run(mut self) -> Result<BackendResponse, StatusCode> {
        let mut now = self.start;
        loop {
            let (upstream, is_waiting) = (&self.active.upstream, self.active.is_waiting());
            let (policies, sender) = (self.network_policies.as_deref(), self.request.source_ip);
            let is_allowed =
                move |endpoint| policies.is_none_or(|all| all.allows(sender, endpoint));
            if !upstream.endpoints.is_empty()
                && !upstream
                    .endpoints
                    .iter()
                    .any(|endpoint| is_allowed(endpoint.address))
            {
                return Err(StatusCode::FORBIDDEN);
            }
            match upstream.pick(
                &mut self.cursor,
                self.policy.breaker,
                is_waiting,
                now,
                is_allowed,
            ) {
                Some(mut lease) => match self.attempt(&mut lease, now).await {
                    Ok(mut response) => {
                        let status = response.status();
                        let is_grpc_error = self.request.is_grpc
                            && headers::has_grpc_server_error(response.headers());
                        self.record(&lease, status.is_server_error() || is_grpc_error);
                        if !(status.is_server_error() && self.prepare_retry(status).await) {
                            if let Some(spec) = &self.policy.affinity {
                                affinity::set_cookie(
                                    spec,
                                    &self.request.headers,
                                    lease.endpoint.address,
                                    response.headers_mut(),
                                );
                            }
                            let active = self.active;
                            return Ok(BackendResponse {
                                response,
                                lease,
                                active,
                            });
                        }
                    }
                    Err(failure) => Box::pin(self.handle_failure(lease, failure)).await?,
                },
                None => Box::pin(self.wait_for_endpoint(now)).await?,
            }
            now = Instant::now();
            if self.deadline().is_some_and(|deadline| now >= deadline) {
                return Err(self.fail(StatusCode::GATEWAY_TIMEOUT));
            }
            self.sync_table()?;
        }
    }

    /// As the Gateway API permits, the timeout counts from the request's last byte. Zero disables it.
    fn deadline(&self) -> Option<Instant> {
        checked_deadline(
            self.request
                .body
                .last_read()
                .map_or(self.start, |at| at.max(self.start)),
            self.policy.timeout.filter(|time| !time.is_zero())?,
        )
    }

    async fn attempt(
        &mut self,
        lease: &mut Lease,
        now: Instant,
    ) -> Result<Response<Incoming>, Failure> {
        let (request, policy) = (self.request, self.policy);
        let attempt_timeout = policy.attempt_timeout.filter(|time| !time.is_zero());
        let earliest = attempt_timeout
            .and_then(|time| Some((checked_deadline(now, time)?, time)))
            .into_iter()
            .chain(self.deadline().zip(policy.timeout))
            .min();
        let deadline = earliest.map(|(deadline, _)| deadline);
        let limit = match earliest {
            Some((deadline, time)) => ResponseTimeout::Until(deadline, time),
            None if request.is_grpc || policy.timeout.is_some() => ResponseTimeout::None,
            None => ResponseTimeout::Default,
        };
        let h2 = request.upgrade.is_none() && (request.is_grpc || self.active.upstream.h2c);
        let max_idle = match self.failure {
            Some(Failure::Send(_)) => Duration::ZERO,
            _ if request.method.is_idempotent() => IDLE_TIMEOUT,
            _ => MAX_IDLE_WITHOUT_RETRY,
        };
        self.is_counted = false;
        let pooled = lease.endpoint.pool.take(h2, max_idle, now);
        let is_reused = pooled.is_some();
        let connection = match pooled {
            Some(connection) => connection,
            None => Box::pin(lease.connect(h2, deadline))
                .await
                .ok_or(Failure::Unreachable)?,
        };
        self.active.end_waiting();
        self.failure = None;
        match request.send(lease, connection, limit).await {
            // The endpoint probably closed the connection as idle, which is not its fault.
            Err(Failure::Send(SendError::Closed))
                if is_reused && request.method.is_idempotent() =>
            {
                Err(Failure::Send(SendError::NotSent))
            }
            result => result,
        }
    }

    fn record(&mut self, lease: &Lease, has_failed: bool) {
        self.active.upstream.counters.record(has_failed);
        lease.report(has_failed);
        self.is_counted = true;
    }

    /// Counts an error for the upstream, unless this attempt is already counted.
    fn fail(&mut self, status: StatusCode) -> StatusCode {
        if !std::mem::replace(&mut self.is_counted, true) {
            self.active.upstream.counters.record(true);
        }
        status
    }

    fn can_retry(&self) -> bool {
        self.request.method.is_idempotent() && self.request.body.rewind()
    }

    /// Prepares a retry after `status`. Returns `false` if none is allowed.
    async fn prepare_retry(&mut self, status: StatusCode) -> bool {
        let may_retry = self.retries > 0 && (502..=504).contains(&status.as_u16());
        let has_time = self.deadline().is_none_or(|end| Instant::now() < end);
        if !((self.stable.is_some() || may_retry) && has_time && self.can_retry()) {
            return false;
        }
        if !self.switch_to_stable() {
            self.retries -= 1;
            self.cursor.excluded.clear();
            Box::pin(sleep(RETRY_DELAY)).await;
        }
        true
    }

    fn switch_to_stable(&mut self) -> bool {
        let Some(stable) = self.stable.take() else {
            return false;
        };
        self.route = None;
        self.switch_to(stable);
        true
    }

    fn switch_to(&mut self, upstream: Arc<Upstream>) {
        self.active = ActiveRequest::new(upstream);
        self.cursor = Cursor::default();
        (self.failure, self.is_counted, self.has_raised_demand) = (None, false, false);
    }

    /// Returns `Ok` if the request gets another attempt.
    async fn handle_failure(&mut self, lease: Lease, failure: Failure) -> Result<(), StatusCode> {
        self.failure = Some(failure);
        let address = lease.endpoint.address;
        let status = match failure {
            Failure::Client(status) => return Err(status),
            Failure::Unreachable => {
                // Refused connections are expected while a service starts, and must not open its breaker.
                let may_wait = !self.active.upstream.wait.is_zero() && self.stable.is_none();
                let is_starting = may_wait && lease.endpoint.is_starting();
                if !(is_starting || self.active.is_waiting() || lease.endpoint.is_retired()) {
                    self.record(&lease, true);
                }
                self.cursor.excluded.push(address);
                return Ok(());
            }
            Failure::Send(SendError::NotSent) if self.resends > 0 && self.request.body.rewind() => {
                self.resends -= 1;
                return Ok(());
            }
            Failure::Send(_) => StatusCode::BAD_GATEWAY,
            Failure::Timeout => StatusCode::GATEWAY_TIMEOUT,
        };
        self.record(&lease, true);
        drop(lease);
        let is_closed = failure == Failure::Send(SendError::Closed);
        if is_closed && self.stable.is_none() && self.resends > 0 && self.can_retry() {
            self.resends -= 1;
            self.cursor.excluded.push(address);
            return Ok(());
        }
        if self.prepare_retry(status).await {
            Ok(())
        } else {
            Err(status)
        }
    }

    /// Handles the case that no endpoint is left to try. Returns `Ok` if one may be available now.
    async fn wait_for_endpoint(&mut self, now: Instant) -> Result<(), StatusCode> {
        let mut tables = self.state.tables.subscribe();
        if tables.borrow_and_update().generation != self.generation {
            return Ok(());
        }
        if self.stable.is_some() {
            self.fail(StatusCode::SERVICE_UNAVAILABLE);
            self.switch_to_stable();
            return Ok(());
        }
        let upstream = self.active.upstream.clone();
        let is_empty = upstream.endpoints.is_empty();
        let is_ejected = self.policy.breaker.is_some()
            && !is_empty
            && upstream
                .endpoints
                .iter()
                .all(|endpoint| endpoint.is_ejected());
        let is_closed = self.failure == Some(Failure::Send(SendError::Closed));
        let waited = now - self.start;
        if is_ejected || is_closed || waited >= upstream.wait || !self.active.begin_waiting() {
            if self.cursor.excluded.is_empty() || self.active.is_waiting() {
                return Err(self.fail(StatusCode::SERVICE_UNAVAILABLE));
            }
            let status = self.fail(StatusCode::BAD_GATEWAY);
            return if self.prepare_retry(status).await {
                Ok(())
            } else {
                Err(status)
            };
        }
        if is_empty && !self.has_raised_demand {
            self.state.demand.send_modify(|demand| demand.raised += 1);
        }
        self.has_raised_demand = is_empty;
        self.cursor.excluded.clear();
        let poll = (!is_empty).then(|| now + (waited / 16).clamp(POLL_DELAYS.0, POLL_DELAYS.1));
        let limits = [
            poll,
            checked_deadline(self.start, upstream.wait),
            self.deadline(),
        ];
        match limits.into_iter().flatten().min() {
            Some(until) => drop(timeout_at(until, tables.changed()).await),
            None => drop(tables.changed().await),
        }
        Ok(())
    }

    /// Switches to the current table, if it has changed.
    fn sync_table(&mut self) -> Result<(), StatusCode> {
        let table = self.state.table();
        if std::mem::replace(&mut self.generation, table.generation) == table.generation {
            return Ok(());
        }
        self.network_policies.clone_from(&table.policies);
        let current = |old: &Arc<Upstream>| table.upstreams.get(&old.name).cloned();
        let mut next = current(&self.active.upstream)
            .map(|upstream| (upstream, self.stable.as_ref().and_then(current)));
        if let Some(route) = &mut self.route
            && let Some(replacement) = table.find_equivalent(route)
            && replacement.spec.backends != route.spec.backends
        {
            *route = replacement.clone();
            next = choose(&table, route, self.request);
        }
        let (upstream, stable) = next.ok_or(StatusCode::SERVICE_UNAVAILABLE)?;
        self.stable = stable;
        if Arc::ptr_eq(&upstream.counters, &self.active.upstream.counters) {
            self.active.upstream = upstream;
        } else {
            self.switch_to(upstream);
        }
        Ok(())
    }
}
