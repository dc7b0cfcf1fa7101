//! Listening ports, table updates, internal routes, shutdown, takeover and privilege dropping.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use hyper::Response;
use orc_base::Kind;
use orc_host::ingress::table::{ListenerKind, RouteTable};
use rustix::process::{Pid, Signal};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::support::{
    Client, Proxy, echo_server, full, get, manual_server, table, wait_until, web_upstream,
    with_timeout,
};
use crate::{Options, takeover};

async fn is_open(address: SocketAddr) -> bool {
    TcpStream::connect(address).await.is_ok()
}

fn with_listeners(mut table: RouteTable, listeners: &[ListenerKind]) -> RouteTable {
    let route = table.routes.remove(0);
    for listener in listeners {
        table.routes.push(route.clone());
        table.routes.last_mut().unwrap().matcher.listener = listener.clone();
    }
    table
}

#[tokio::test]
async fn opens_only_the_ports_that_the_table_needs() {
    let proxy = Proxy::start(&RouteTable::default()).await;
    let internal = [ListenerKind::Internal("web".into())];
    let port = proxy
        .configure(&with_listeners(table(&[]), &internal))
        .await
        .internal_port;
    assert!(port.is_some());
    for (listeners, http, https, internal) in [
        (&[ListenerKind::Http][..], true, false, None),
        (&[ListenerKind::Https], false, true, None),
        (&internal, false, false, port),
    ] {
        let table = with_listeners(table(&[]), listeners);
        proxy.control.configure(&table).await.unwrap();
        // A child that another test has forked holds the socket until it calls `exec`.
        wait_until(async || {
            (is_open(proxy.http).await, is_open(proxy.https).await) == (http, https)
        })
        .await;
        wait_until(async || proxy.control.traffic().await.unwrap().internal_port == internal).await;
    }
}

#[tokio::test]
async fn a_busy_port_is_reported_and_retried() {
    let proxy = Proxy::start(&RouteTable::default()).await;
    let occupant = TcpListener::bind(proxy.http).await.unwrap();
    let table = with_listeners(
        table(&[echo_server("a").address]),
        &[ListenerKind::Http, ListenerKind::Https],
    );
    let errors = proxy.control.configure(&table).await.unwrap().port_errors;
    assert_eq!(
        errors,
        [format!(
            "cannot listen on {}: address already in use",
            proxy.http
        )]
    );
    assert!(is_open(proxy.https).await);
    drop(occupant);
    wait_until(async || {
        proxy
            .control
            .traffic()
            .await
            .unwrap()
            .port_errors
            .is_empty()
    })
    .await;
    assert_eq!(proxy.get("/").await.status, 200);
}

#[tokio::test]
async fn a_new_table_keeps_connections_and_reports_draining_endpoints() {
    let ((old, mut calls), new) = (manual_server(), echo_server("new"));
    let proxy = Proxy::start(&table(&[old.address])).await;
    let pending = proxy.send_in_background(get("/", &[])).await;
    let (_request, respond) = with_timeout(calls.recv()).await.unwrap();
    let mut client = proxy.connect(false).await;
    for _ in 0..3 {
        assert_eq!(
            proxy.configure(&table(&[new.address])).await.draining,
            [old.address]
        );
        assert_eq!(client.send(get("/", &[])).await.outcome(), "200 new");
    }
    assert_eq!(new.connections(), 1);
    respond.send(Response::new(full("late"))).unwrap();
    assert_eq!(pending.await.unwrap().body, "late");
    wait_until(async || proxy.control.traffic().await.unwrap().draining.is_empty()).await;
}

#[tokio::test]
async fn a_stop_closes_the_sockets_and_finishes_open_requests() {
    let (proxy, (server, mut calls)) = (Proxy::new(), manual_server());
    assert_eq!(
        proxy.control.pid().await.unwrap_err().kind(),
        Kind::Unavailable
    );
    let process = proxy.launch().await;
    proxy.configure(&table(&[server.address])).await;
    let (pending, _idle) = (
        proxy.send_in_background(get("/", &[])).await,
        proxy.connect(true).await,
    );
    let (_request, respond) = with_timeout(calls.recv()).await.unwrap();
    let (demand, stop) =
        with_timeout(async { tokio::join!(proxy.control.wait_for_demand(), proxy.control.stop()) })
            .await;
    stop.unwrap();
    assert_eq!(demand.unwrap_err().kind(), Kind::Unavailable);
    assert_eq!(
        proxy.control.pid().await.unwrap_err().kind(),
        Kind::Unavailable
    );
    wait_until(async || !is_open(proxy.http).await).await;
    respond.send(Response::new(full("late"))).unwrap();
    let reply = pending.await.unwrap();
    assert_eq!(
        (&*reply.body, &*reply.header("connection")),
        ("late", "close")
    );
    with_timeout(process).await.unwrap();

    // The next proxy replaces the stale socket, and exits when its socket file is deleted.
    let process = proxy.launch().await;
    assert_eq!(proxy.control.pid().await.unwrap(), std::process::id());
    std::fs::remove_file(&proxy.options.socket).unwrap();
    with_timeout(process).await.unwrap();
}

#[tokio::test]
async fn a_successor_takes_over_without_refusing_a_connection() {
    let proxy = Proxy::new();
    let mut process = proxy.launch().await;
    let table = with_listeners(
        table(&[echo_server("a").address]),
        &[ListenerKind::Http, ListenerKind::Internal("web".into())],
    );
    let internal_port = proxy.configure(&table).await.internal_port;
    // A successor that fails before it confirms changes nothing.
    drop(takeover::acquire(&proxy.options.socket).await.unwrap());
    let upgrades = async {
        for _ in 0..3 {
            let previous = std::mem::replace(&mut process, proxy.launch().await);
            with_timeout(previous).await.unwrap();
        }
    };
    let is_done = std::cell::Cell::new(false);
    let requests = async {
        while !is_done.get() {
            assert_eq!(proxy.get("/").await.outcome(), "200 a");
        }
    };
    tokio::join!(requests, async { (upgrades.await, is_done.set(true)) });
    assert_eq!(proxy.get("/").await.outcome(), "200 a");
    assert_eq!(
        proxy.control.traffic().await.unwrap().internal_port,
        internal_port
    );
}

/// Moves the test's thread, and the threads that it starts, to a new network namespace.
fn enter_new_netns() -> bool {
    // SAFETY: takes only a number.
    let is_isolated =
        unsafe { libc::unshare(libc::CLONE_NEWNET) } == 0 && run("ip", "link set lo up");
    if !is_isolated {
        orc_base::skip_test("needs root and ip");
    }
    is_isolated
}

fn run(program: &str, line: &str) -> bool {
    let status = Command::new(program).args(line.split(' ')).status();
    status
        .map(|status| assert!(status.success(), "{program} {line}"))
        .is_ok()
}

#[tokio::test]
async fn internal_routes_identify_destination_and_caller() {
    if !enter_new_netns() {
        return;
    }
    let service: SocketAddr = "127.0.1.1:8000".parse().unwrap();
    let mut table = with_listeners(
        table(&[echo_server("a").address]),
        &[ListenerKind::Internal("web".into())],
    );
    web_upstream(&mut table).intercept = vec![service];
    table.routes[0].policy.allow = Some(vec!["shop".into()]);
    table.callers = [
        ([127, 0, 2, 1].into(), "shop".into()),
        ([127, 0, 2, 2].into(), "blog".into()),
    ]
    .into();
    let proxy = Proxy::start(&table).await;
    let port = proxy
        .control
        .traffic()
        .await
        .unwrap()
        .internal_port
        .unwrap();
    let rule = format!("ip daddr 127.0.1.0/24 meta l4proto tcp redirect to :{port}");
    if !run(
        "nft",
        &format!("table ip t {{ chain c {{ type nat hook output priority 0 ; {rule} ; }} ; }}"),
    ) {
        return orc_base::skip_test("needs nft");
    }
    let connect = async |caller: u8, address: SocketAddr| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 2, caller], 0).into()).unwrap();
        socket.connect(address).await.unwrap()
    };
    for (caller, status, name, port) in
        [(1, 200, "shop", "8000"), (2, 403, "", ""), (3, 403, "", "")]
    {
        let mut client = Client::new(connect(caller, service).await, false).await;
        let reply = client.send(get("/", &[("x-orc-caller", "shop")])).await;
        let seen = ["seen-x-orc-caller", "seen-x-forwarded-port"].map(|name| reply.header(name));
        assert_eq!(
            (reply.status, seen),
            (status, [name, port].map(String::from))
        );
    }
    for other in [([127, 0, 1, 2], 8000), ([127, 0, 0, 1], port)] {
        let mut stream = connect(1, other.into()).await;
        assert!(
            tokio::time::timeout(crate::connection::HEADER_TIMEOUT / 2, stream.read_u8())
                .await
                .unwrap()
                .is_err()
        );
    }

    // Once its routes are gone, a connection is closed instead of getting 404 forever.
    let mut client = Client::new(connect(1, service).await, false).await;
    client.send(get("/", &[])).await;
    proxy.configure(&RouteTable::default()).await;
    wait_until(async || client.open(get("/", &[])).await.is_err()).await;
}

/// Re-executes the test binary as the proxy process.
#[test]
fn the_process_drops_its_privileges_and_drains_on_sigterm() {
    const SOCKET: &str = "ORC_TEST_PROXY_SOCKET";
    if let Some(socket) = std::env::var_os(SOCKET) {
        let options = Options {
            socket: socket.into(),
            address: None,
            http_port: 80,
            https_port: 443,
            access_log: None,
        };
        return crate::run(&options).unwrap();
    }
    if !enter_new_netns() {
        return;
    }
    let name = std::thread::current().name().unwrap().to_owned();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.unwrap().block_on(async {
        let (mut proxy, (server, mut calls)) = (Proxy::new(), manual_server());
        let mut command = tokio::process::Command::new(std::env::current_exe().unwrap());
        command
            .args(["--exact", &name, "--test-threads=1"])
            .env(SOCKET, &proxy.options.socket);
        let mut child = command
            .stdout(std::process::Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        wait_until(async || proxy.control.pid().await.ok() == child.id()).await;
        let pid = child.id().unwrap();
        // The first thread is the test harness's.
        let threads: Vec<_> = std::fs::read_dir(format!("/proc/{pid}/task"))
            .unwrap()
            .skip(1)
            .collect();
        assert!(!threads.is_empty());
        for thread in threads {
            let status = std::fs::read_to_string(thread.unwrap().path().join("status")).unwrap();
            for line in [
                "Uid:\t65534\t65534\t65534\t65534",
                "Gid:\t65530\t65530\t65530\t65530",
                "Groups:",
                "CapPrm:\t0000000000000400",
                "CapEff:\t0000000000000400",
                "NoNewPrivs:\t1",
            ] {
                assert!(
                    status.lines().any(|found| found.trim() == line),
                    "{line} is not in\n{status}"
                );
            }
        }
        assert_eq!(
            proxy
                .options
                .socket
                .metadata()
                .unwrap()
                .permissions()
                .mode()
                & 0o777,
            0o600
        );

        proxy.configure(&table(&[server.address])).await;
        proxy.http.set_port(80);
        if TcpListener::bind("[::1]:0").await.is_ok() {
            assert!(is_open("[::1]:80".parse().unwrap()).await);
        }
        let pending = proxy.send_in_background(get("/", &[])).await;
        let (_request, respond) = with_timeout(calls.recv()).await.unwrap();
        rustix::process::kill_process(Pid::from_raw(pid as i32).unwrap(), Signal::TERM).unwrap();
        wait_until(async || !is_open(proxy.http).await).await;
        respond.send(Response::new(full("late"))).unwrap();
        assert_eq!(pending.await.unwrap().body, "late");
        assert!(with_timeout(child.wait()).await.unwrap().success());
    });
}
