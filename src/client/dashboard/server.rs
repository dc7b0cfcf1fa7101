//! The dashboard's HTTP server.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use orc_base::{Context, Result, server};
use orc_docker_api::Client;
use tokio::net::{TcpListener, TcpStream};

use crate::auth::Authenticator;
use crate::backend::{Backend, Options};
use crate::projects::{Connect, Projects};
use crate::{browser, routes};

const MAX_CONNECTIONS: usize = 256;
/// Also serves as the idle timeout of a connection.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(30);

/// A dashboard that is listening.
pub struct Dashboard {
    listener: TcpListener,
    authenticator: Arc<Authenticator>,
    backend: Arc<Backend>,
}

impl Dashboard {
    /// Listens on loopback, with a new token.
    pub async fn bind(daemon: Arc<Client>, connect: Connect, options: Options) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, options.port)).await;
        let listener = listener.context(|| {
            format!(
                "listen on 127.0.0.1:{} (`--port` selects another)",
                options.port
            )
        })?;
        let projects = Projects::new(connect);
        Ok(Self {
            authenticator: Arc::new(Authenticator::new(listener.local_addr()?)),
            backend: Arc::new(Backend {
                options,
                daemon,
                projects,
                vault: Default::default(),
                running: Default::default(),
                cluster: Default::default(),
            }),
            listener,
        })
    }

    /// The URL including the token. The token is in the fragment, which browsers never send, so it appears in
    /// no log.
    pub fn url(&self) -> String {
        self.authenticator.url()
    }

    /// Opens the user's browser, if there is a desktop.
    pub fn open_browser(&self) {
        browser::open(|| self.authenticator.launch_url());
    }

    /// Serves until it is dropped.
    pub async fn serve(self) {
        let handle = |(stream, peer): (TcpStream, _)| {
            // A failure only slows the echo of a terminal.
            let _ = stream.set_nodelay(true);
            let (authenticator, backend) = (self.authenticator.clone(), self.backend.clone());
            let service = service_fn(move |request| {
                let (authenticator, backend) = (authenticator.clone(), backend.clone());
                async move {
                    Ok::<_, Infallible>(
                        routes::respond(&authenticator, backend, peer, request).await,
                    )
                }
            });
            http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(HEADER_READ_TIMEOUT)
                .serve_connection(TokioIo::new(stream), service)
                .with_upgrades()
        };
        server::serve(
            "dashboard",
            self.listener,
            MAX_CONNECTIONS,
            std::future::pending(),
            handle,
        )
        .await;
    }
}
