//! Derives both ends of a route from its row.

/// Declares a table of routes that one service of the daemon answers.
///
/// ```text
/// TABLE = |call| SERVICE, { impl TRAIT for CLIENT; OTHER METHODS }
///
/// METHOD "PATTERN" (ACCESS, BODY) audit(BOOL)
/// fn NAME([SOURCE] ARGUMENT: TYPE, …) -> TYPE as RESPONSE by MODULE::HANDLER;
/// ```
///
/// - The client gets the method `NAME`: in `TRAIT`, or on its `ConnectionPool` if the braces are empty.
/// - The handler calls the method `NAME` of `SERVICE`, unless `by` names a handler in `server`.
/// - `ACCESS` and `BODY` are variants of the enums in [`mod@orc_base::route`].
/// - Without `audit`, all methods except `GET` are audited.
/// - `SOURCE` is a rule of `send_argument!`, and `RESPONSE` one of `receive_response!`. Those that
///   `receive_argument!` and `send_response!` lack need a handler.
macro_rules! endpoints {
    ($table:ident = |$call:ident| $service:expr, $client:tt $(
        $method:ident $pattern:literal $rules:tt $(audit($audit:literal))?
        fn $name:ident($([$($source:tt)+] $argument:ident: $type:ty),*)
            -> $output:ty as $response:ident $(by $module:ident::$handler:ident)?;
    )*) => {
        client_methods! { $client $({
            async fn $name(&self, $($argument: $type),*) -> orc_base::Result<$output> {
                let (connections, target_node) = crate::client::request::Peer::peer(self);
                let outgoing = crate::client::request::ApiRequest::to(stringify!($method), $pattern, target_node);
                $(let outgoing = send_argument!(outgoing, $argument, $($source)+);)*
                let received: orc_base::Result<$output> = receive_response!(outgoing, connections, $response);
                received.map_err(crate::client::request::map_unknown_route)
            }
        })* }

        #[cfg(feature = "server")]
        pub(super) static $table: &[crate::server::route::Endpoint] = &[$({
            handler!(handle [$($module $handler)?] $call, $service, $name $response $([$($source)+])*);
            let route = orc_base::route!($method $pattern $rules);
            crate::server::route::Endpoint::new(route, |call| Box::pin(handle(call)))$(.audit($audit))?
        }),*];
    };
}

macro_rules! client_methods {
    ({} $({ $($method:tt)* })*) => {
        impl crate::client::connection::ConnectionPool {
            $(pub(crate) $($method)*)*
        }
    };
    ({ impl $interface:ident for $client:ident; $($other:tt)* } $({ $($method:tt)* })*) => {
        #[async_trait::async_trait]
        impl $interface for $client {
            $($($method)*)*
            $($other)*
        }
    };
}

#[cfg(feature = "server")]
macro_rules! handler {
    ($handle:ident [$module:ident $handler:ident] $($unused:tt)*) => {
        use crate::server::$module::$handler as $handle;
    };
    ($handle:ident [] $call:ident, $service:expr, $name:ident $response:ident $([$($source:tt)+])*) => {
        #[allow(unused_mut, unused_variables, reason = "depends on the row's arguments")]
        async fn $handle(mut $call: crate::server::call::Call) -> orc_base::Result<crate::server::reply::Reply> {
            let service = $service;
            // Streaming the body consumes the call.
            let (object, query) = ($call.name.clone(), $call.query.clone());
            let result = service.$name($(receive_argument!($call, object, query, $($source)+)),*).await;
            send_response!(result, $response)
        }
    };
}

#[rustfmt::skip]
macro_rules! send_argument {
    ($to:ident, $value:ident, name) => { $to.uri(|uri| uri.name($value)) };
    ($to:ident, $value:ident, checked_name) => { $to.uri(|uri| uri.name($value.as_str())) };
    ($to:ident, $value:ident, flag $key:literal) => { $to.uri(|uri| uri.flag($key, $value)) };
    ($to:ident, $value:ident, optional $key:literal) => { $to.uri(|uri| uri.optional_param($key, $value)) };
    ($to:ident, $value:ident, $(required)? text $key:literal) => { $to.uri(|uri| uri.param($key, $value)) };
    ($to:ident, $value:ident, $(required)? value $key:literal) => { $to.uri(|uri| uri.param($key, &$value.to_string())) };
    ($to:ident, $value:ident, query $append:ident) => { $to.uri(|uri| $append(uri, $value)) };
    ($to:ident, $value:ident, $(&)? json) => { $to.json(&$value)? };
    ($to:ident, $value:ident, $(&)? json $convert:ident) => { $to.json(&$convert($value))? };
    ($to:ident, $value:ident, member $key:literal) => { $to.member($key, &$value)? };
    ($to:ident, $value:ident, stream) => { $to.tar($value) };
}

#[cfg(feature = "server")]
#[rustfmt::skip]
macro_rules! receive_argument {
    ($call:ident, $name:ident, $query:ident, name) => { &$name };
    ($call:ident, $name:ident, $query:ident, checked_name) => { &$name.parse::<orc_base::Name>()? };
    ($call:ident, $name:ident, $query:ident, flag $key:literal) => { $query.flag($key) };
    ($call:ident, $name:ident, $query:ident, optional $key:literal) => { $query.get($key) };
    ($call:ident, $name:ident, $query:ident, text $key:literal) => { $query.get($key).unwrap_or_default() };
    ($call:ident, $name:ident, $query:ident, required text $key:literal) => { $query.required($key)? };
    ($call:ident, $name:ident, $query:ident, value $key:literal) => { $query.number($key)?.unwrap_or_default() };
    ($call:ident, $name:ident, $query:ident, required value $key:literal) => { $query.required_number($key)? };
    ($call:ident, $name:ident, $query:ident, json $($convert:ident)?) => { $call.json().await? };
    ($call:ident, $name:ident, $query:ident, &json $($convert:ident)?) => { &$call.json().await? };
    ($call:ident, $name:ident, $query:ident, stream) => { $call.into_stream() };
}

#[cfg(feature = "server")]
#[rustfmt::skip]
macro_rules! send_response {
    ($result:ident, json) => { crate::server::reply::ok(&$result?) };
    ($result:ident, empty) => { $result.map(|()| crate::server::reply::empty(hyper::StatusCode::NO_CONTENT)) };
    ($result:ident, lines) => { $result.map(crate::server::reply::lines) };
    ($result:ident, tar) => { $result.map(|tar| crate::server::reply::stream("application/x-tar", tar)) };
    ($result:ident, binary) => { $result.map(crate::server::reply::binary) };
    ($result:ident, bytes) => { Ok(crate::server::reply::binary(Box::pin(futures_util::stream::iter([Ok($result?)])))) };
}

#[rustfmt::skip]
macro_rules! receive_response {
    ($request:ident, $pool:ident, json) => { $request.read($pool).await };
    ($request:ident, $pool:ident, empty) => { $request.execute($pool).await };
    ($request:ident, $pool:ident, lines) => { $request.lines($pool).await };
    ($request:ident, $pool:ident, tar) => { $request.bytes($pool).await };
    ($request:ident, $pool:ident, binary) => { $request.bytes($pool).await };
    ($request:ident, $pool:ident, bytes) => { $request.send($pool).await.map(hyper::Response::into_body) };
    ($request:ident, $pool:ident, text) => { $request.text($pool).await };
    // The caller adds headers, and sends the request itself.
    ($request:ident, $pool:ident, unsent) => {{ let _ = $pool; Ok($request) }};
}
