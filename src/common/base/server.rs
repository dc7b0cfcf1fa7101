//! The accept loop and the graceful shutdown that orc's servers share.
//!
//! A failed `accept` never ends a server, and the number of open connections is always bounded.

use std::fmt::Display;
use std::io;
use std::pin::{Pin, pin};
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::duty::Duty;

/// The delay after a failed `accept`. The usual cause is `EMFILE`, which lasts until a file is closed.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// A listening socket.
pub trait Listener {
    /// The stream, with the peer's address if it has a useful one.
    type Connection;

    /// Accepts one connection.
    fn try_accept(&self) -> impl Future<Output = io::Result<Self::Connection>> + Send;
}

impl Listener for TcpListener {
    type Connection = (TcpStream, std::net::SocketAddr);

    async fn try_accept(&self) -> io::Result<Self::Connection> {
        self.accept().await
    }
}

#[cfg(unix)]
impl Listener for tokio::net::UnixListener {
    type Connection = tokio::net::UnixStream;

    async fn try_accept(&self) -> io::Result<Self::Connection> {
        Ok(self.accept().await?.0)
    }
}

/// Accepts the next connection, and retries after errors. `name` identifies the server in the log.
pub async fn accept<L: Listener>(name: &str, listener: &L) -> L::Connection {
    loop {
        match listener.try_accept().await {
            Ok(connection) => return connection,
            Err(error) => tracing::warn!(server = name, %error, "cannot accept a connection"),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Runs `handle` in a task for each connection. Beyond `limit` connections, clients wait in the backlog.
/// The loop is the [`Duty`] `name`, and open connections outlive its failures.
///
/// When `stop` completes, closes the listener and returns the tasks that are still running, for [`drain`].
/// Dropping them, or this future, aborts them.
pub async fn serve<L: Listener, E: Display, F>(
    name: &'static str,
    listener: L,
    limit: usize,
    stop: impl Future<Output = ()>,
    mut handle: impl FnMut(L::Connection) -> F,
) -> JoinSet<()>
where
    F: Future<Output = Result<(), E>> + Send + 'static,
{
    let mut tasks = JoinSet::new();
    let mut stop = pin!(stop);
    let mut duty = Duty::new(name, RETRY_DELAY).urgent();
    loop {
        let next = async {
            tokio::select! {
                Some(_) = tasks.join_next() => {}
                connection = listener.try_accept(), if tasks.len() < limit => {
                    let served = handle(connection?);
                    tasks.spawn(async move {
                        if let Err(error) = served.await {
                            tracing::debug!(server = name, %error, "connection failed");
                        }
                    });
                }
            }
            Ok(())
        };
        tokio::select! {
            () = &mut stop => break,
            _ = duty.attempt(next) => {}
        }
    }
    tasks
}

/// Waits up to `grace` for the connections to end, and then aborts the rest.
pub async fn drain(mut tasks: JoinSet<()>, grace: Duration) {
    let all = async { while tasks.join_next().await.is_some() {} };
    if tokio::time::timeout(grace, all).await.is_err() {
        tracing::info!(open = tasks.len(), "closing remaining connections");
        tasks.shutdown().await;
    }
}

/// Drives `connection` to its end, and calls `shutdown` on it when `stop` completes.
pub async fn graceful<C: Future>(
    connection: C,
    stop: impl Future<Output = ()>,
    shutdown: impl FnOnce(Pin<&mut C>),
) -> C::Output {
    let mut connection = pin!(connection);
    tokio::select! {
        output = &mut connection => return output,
        () = stop => shutdown(connection.as_mut()),
    }
    connection.await
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use tokio::sync::{Mutex, mpsc, oneshot};

    use super::*;

    /// A connection ends when its sender is dropped.
    type Connection = oneshot::Receiver<()>;

    struct FakeListener(Mutex<mpsc::UnboundedReceiver<io::Result<Connection>>>);

    impl Listener for FakeListener {
        type Connection = Connection;

        async fn try_accept(&self) -> io::Result<Connection> {
            self.0.lock().await.recv().await.unwrap()
        }
    }

    #[tokio::test]
    async fn survives_errors_limits_connections_and_stops_when_full() {
        let (backlog, queue) = mpsc::unbounded_channel();
        let connect = || {
            let (client, connection) = oneshot::channel();
            backlog.send(Ok(connection)).unwrap();
            client
        };
        backlog.send(Err(rustix::io::Errno::MFILE.into())).unwrap();
        let (first, second, _third) = (connect(), connect(), connect());
        let (started, mut starts) = mpsc::unbounded_channel();
        let handle = move |connection: Connection| {
            started.send(()).unwrap();
            async move {
                let _ = connection.await;
                Ok::<_, Infallible>(())
            }
        };
        let stop = async {
            starts.recv().await.unwrap();
            tokio::task::yield_now().await;
            assert!(starts.is_empty(), "the second client must wait");
            drop(first);
            starts.recv().await.unwrap();
        };
        let tasks = serve("test", FakeListener(queue.into()), 1, stop, handle).await;
        assert!(backlog.is_closed() && !second.is_closed());
        assert_eq!(tasks.len(), 1);
        drain(tasks, Duration::from_millis(1)).await;
        assert!(second.is_closed());
    }
}
