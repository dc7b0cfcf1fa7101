//! Tests of exec, attach, logs and port-forward with the real kubectl.

use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use crate::cluster::{Cluster, run_isolated};

const POD: &str = "
apiVersion: v1
kind: Pod
metadata: { name: web }
spec:
  nodeName: n1
  containers: [{ name: one, image: busybox }]
";

/// Creates a pod and patches its status to `Running`.
async fn create_running_pod(cluster: &Cluster) {
    cluster.ok_with_stdin("create -f -", POD).await;
    let running = r#"{"status":{"phase":"Running","conditions":[{"type":"Ready","status":"True"}],"containerStatuses":[{"name":"one","ready":true,"restartCount":0,"image":"busybox","imageID":"","state":{"running":{"startedAt":"2026-01-01T00:00:00Z"}}}]}}"#;
    let args = [
        "patch",
        "pod",
        "web",
        "--subresource=status",
        "--type=merge",
        "-p",
        running,
    ];
    let output = cluster.run("admin", &args, "").await;
    assert_eq!(output.code, 0, "{output:?}");
}

#[test]
fn exec() {
    run_isolated(|cluster| async move {
        create_running_pod(&cluster).await;
        assert_eq!(cluster.ok("exec web -- echo a b").await, "a b\n");
        assert_eq!(
            cluster
                .ok_with_stdin("exec -i web -- cat", "from here\n")
                .await,
            "from here\n"
        );
        let large = "0123456789abcdef".repeat(100_000);
        assert_eq!(
            cluster.ok_with_stdin("exec -i web -- cat", &large).await,
            large
        );
        let failed = cluster.kubectl("exec web -- fail").await;
        assert_eq!(failed.code, 7, "{failed:?}");
        assert!(failed.stderr.contains("it failed"), "{failed:?}");
        let unknown = cluster.kubectl("exec web -- nonsense").await;
        assert!(unknown.stderr.contains("no program"), "{unknown:?}");
        let attached = cluster.kubectl("attach web").await;
        assert!(attached.stdout.contains("attached"), "{attached:?}");
        let audit = cluster.audit.lock().join("\n");
        assert!(
            audit.contains("101 \"admin\" create pods/exec default/web"),
            "{audit}"
        );
    });
}

#[test]
fn head_over_http2_has_no_body() {
    run_isolated(|_| async move {
        let url = format!("https://127.0.0.1:{}/api", crate::cluster::PORT);
        let curl = tokio::process::Command::new("curl")
            .args([
                "-skI",
                "--http2",
                "--noproxy",
                "*",
                "-H",
                "Authorization: Bearer x",
                &url,
            ])
            .output();
        let output = curl.await.unwrap();
        assert!(output.status.success(), "{output:?}");
        assert!(output.stdout.starts_with(b"HTTP/2 401"), "{output:?}");
    });
}

#[test]
fn runs_a_long_command() {
    run_isolated(|cluster| async move {
        create_running_pod(&cluster).await;
        let script = "; ".repeat(10_000);
        let output = cluster
            .run("admin", &["exec", "web", "--", "echo", &script], "")
            .await;
        assert_eq!(output.code, 0, "{}", output.stderr);
    });
}

#[test]
fn reads_logs() {
    run_isolated(|cluster| async move {
        create_running_pod(&cluster).await;
        assert_eq!(cluster.ok("logs web").await, "first line\nsecond line\n");
        assert_eq!(cluster.ok("logs -f web --tail=1").await, "second line\n");
        let error = cluster.fails("logs web -c two", "").await;
        assert!(error.contains("two"), "{error}");
    });
}

#[test]
fn forwards_ports() {
    run_isolated(|cluster| async move {
        create_running_pod(&cluster).await;
        let args = ["port-forward", "pod/web", "8080:80", "8081:81"];
        let mut forwarding = cluster.command("admin", &args).spawn().unwrap();
        let mut lines = BufReader::new(forwarding.stdout.take().unwrap()).lines();
        let ready = async {
            while let Ok(Some(line)) = lines.next_line().await {
                if line.contains("127.0.0.1:8081") {
                    return;
                }
            }
            panic!("port-forward ended");
        };
        tokio::time::timeout(Duration::from_secs(20), ready)
            .await
            .unwrap();
        for message in ["hello", "again"] {
            let mut stream = tokio::net::TcpStream::connect("127.0.0.1:8080")
                .await
                .unwrap();
            stream.write_all(message.as_bytes()).await.unwrap();
            let mut response = String::new();
            let read = stream.read_to_string(&mut response);
            tokio::time::timeout(Duration::from_secs(10), read)
                .await
                .unwrap()
                .unwrap();
            assert_eq!(response, format!("you said {message}"));
        }
        let mut stream = tokio::net::TcpStream::connect("127.0.0.1:8081")
            .await
            .unwrap();
        let mut response = String::new();
        // kubectl may either close or reset the connection.
        let read = stream.read_to_string(&mut response);
        let _ = tokio::time::timeout(Duration::from_secs(10), read)
            .await
            .unwrap();
        assert_eq!(response, "");
        let mut errors = BufReader::new(forwarding.stderr.take().unwrap()).lines();
        let reported = async {
            while let Ok(Some(line)) = errors.next_line().await {
                if line.contains("connection refused") {
                    return;
                }
            }
            panic!("kubectl did not report the refused connection");
        };
        tokio::time::timeout(Duration::from_secs(10), reported)
            .await
            .unwrap();
    });
}

#[test]
fn exec_with_tty() {
    run_isolated(|cluster| async move {
        create_running_pod(&cluster).await;
        // `script` runs kubectl in a pseudo-terminal.
        let line = "stty rows 30 cols 100; kubectl exec -it web -- size";
        let args = ["-qec", line, "/dev/null"];
        let run = cluster.client_command("script", "admin", &args).output();
        let output = tokio::time::timeout(Duration::from_secs(20), run).await;
        let output = output.unwrap().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(text.contains("terminal of 100 x 30"), "{text}");
    });
}

#[test]
fn debug_adds_ephemeral_container() {
    run_isolated(|cluster| async move {
        create_running_pod(&cluster).await;
        cluster
            .ok("debug web --image=busybox:2 --container=look -- sleep 1")
            .await;
        let images = cluster
            .ok("get pod web -o jsonpath={.spec.ephemeralContainers[*].image}")
            .await;
        assert_eq!(images, "busybox:2");
    });
}
