//! Common kubectl workflows, with one test per group of commands.

use crate::cluster::run_isolated;

const DEPLOYMENT: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  labels: { app: web }
spec:
  replicas: 1
  selector: { matchLabels: { app: web } }
  template:
    metadata: { labels: { app: web } }
    spec:
      containers:
      - name: one
        image: busybox:1
        env:
        - { name: A, value: a }
        - { name: B, value: b }
"#;

#[test]
fn client_side_apply() {
    run_isolated(|cluster| async move {
        assert_eq!(
            cluster.ok_with_stdin("apply -f -", DEPLOYMENT).await,
            "deployment.apps/web created\n"
        );
        assert_eq!(
            cluster.ok_with_stdin("apply -f -", DEPLOYMENT).await,
            "deployment.apps/web unchanged\n"
        );
        // Strategic merge by list key: one variable is removed, one is changed, and the rest is kept.
        let changed = DEPLOYMENT
            .replace("{ name: A, value: a }", "{ name: A, value: z }")
            .replace("        - { name: B, value: b }\n", "");
        assert_eq!(
            cluster.ok_with_stdin("apply -f -", &changed).await,
            "deployment.apps/web configured\n"
        );
        let env = "get deploy web -o jsonpath={.spec.template.spec.containers[0].env}";
        assert_eq!(cluster.ok(env).await, r#"[{"name":"A","value":"z"}]"#);
        let dry = cluster
            .ok_with_stdin("apply -f - --dry-run=server", DEPLOYMENT)
            .await;
        assert_eq!(dry, "deployment.apps/web configured (server dry run)\n");
        assert_eq!(cluster.ok(env).await, r#"[{"name":"A","value":"z"}]"#);
    });
}

/// kubectl validates a List itself, with the protobuf form of OpenAPI v2.
#[test]
fn openapi_v2_has_the_schemas() {
    const DEFINITION: &str = "{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: as.example.com},
      spec: {group: example.com, scope: Cluster, names: {plural: as, kind: A}, versions: [{name: v1, served: true, storage: true,
        schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, required: [size, optional], properties: {
          size: {type: integer, description: The size., minimum: 1, maximum: 9}, text: {type: string, default: a, enum: [a, b], maxLength: 1},
          optional: {type: array, nullable: true, items: {type: string}}, map: {type: object, additionalProperties: true},
          port: {x-kubernetes-int-or-string: true, anyOf: [{type: integer}, {type: string}]},
          free: {type: object, x-kubernetes-preserve-unknown-fields: true, properties: {a: {type: string}}},
          inner: {type: object, x-kubernetes-embedded-resource: true, properties: {a: {type: string}}}}}}}}}]}}";
    let list = |item: &str| format!("---\n{{apiVersion: v1, kind: List, items: [{item}]}}");
    let custom = move |spec: &str| {
        list(&format!(
            "{{apiVersion: example.com/v1, kind: A, metadata: {{name: a}}, spec: {{{spec}}}}}"
        ))
    };
    run_isolated(|cluster| async move {
        cluster
            .ok_with_stdin("create -f -", &list(DEFINITION))
            .await;
        let explained = cluster
            .ok("explain as.spec.size --output plaintext-openapiv2")
            .await;
        assert!(
            explained.contains("size <integer>") && explained.contains("The size."),
            "{explained}"
        );
        let error = cluster.fails("create -f -", &custom("other: 1")).await;
        assert!(
            error.contains(r#"unknown field "other" in com.example.v1.A.spec"#),
            "{error}"
        );
        assert!(
            error.contains(r#"missing required field "size""#),
            "{error}"
        );
        let valid = "size: 1, optional: null, map: {a: 1}, port: a, free: {b: c}, inner: {apiVersion: v1, kind: B, metadata: {name: b}}";
        cluster.ok_with_stdin("create -f -", &custom(valid)).await;
        let service = "{apiVersion: v1, kind: Service, metadata: {name: a}, spec: {ports: [{port: 80, targetPort: 81}]}}";
        cluster.ok_with_stdin("create -f -", &list(service)).await;
    });
}

/// Each direction keeps what the other one has applied, and drops what the file no longer has.
#[test]
fn changes_between_client_side_and_server_side_apply() {
    run_isolated(|cluster| async move {
        let env = "get deploy web -o jsonpath={.spec.template.spec.containers[0].env[*].value}";
        cluster.ok_with_stdin("apply -f -", DEPLOYMENT).await;
        let changed = DEPLOYMENT
            .replace("value: a", "value: z")
            .replace("name: B", "name: C");
        cluster
            .ok_with_stdin("apply --server-side -f -", &changed)
            .await;
        assert_eq!(cluster.ok(env).await, "z b");
        cluster.ok_with_stdin("apply -f -", DEPLOYMENT).await;
        assert_eq!(cluster.ok(env).await, "a b");
    });
}

#[test]
fn server_side_apply() {
    run_isolated(|cluster| async move {
        let apply = "apply --server-side -f -";
        let applied = "deployment.apps/web serverside-applied\n";
        assert_eq!(cluster.ok_with_stdin(apply, DEPLOYMENT).await, applied);
        assert_eq!(cluster.ok_with_stdin(apply, DEPLOYMENT).await, applied);
        cluster.ok("scale deploy web --replicas=3").await;
        let conflict = cluster
            .fails(apply, &DEPLOYMENT.replace("replicas: 1", "replicas: 2"))
            .await;
        assert!(
            conflict.contains("conflict") && conflict.contains(".spec.replicas"),
            "{conflict}"
        );
        let forced = DEPLOYMENT.replace("replicas: 1", "replicas: 2");
        let forced = cluster
            .ok_with_stdin("apply --server-side --force-conflicts -f -", &forced)
            .await;
        assert_eq!(forced, applied);
        assert_eq!(
            cluster
                .ok("get deploy web -o jsonpath={.spec.replicas}")
                .await,
            "2"
        );
        let fields = cluster
            .ok("get deploy web -o yaml --show-managed-fields")
            .await;
        assert!(
            fields.contains("manager: kubectl") && fields.contains("operation: Apply"),
            "{fields}"
        );
    });
}

#[test]
fn create_with_protobuf_bodies() {
    run_isolated(|cluster| async move {
        cluster
            .ok("create deployment web --image=busybox:1 --replicas=0 --port=80 -- sleep 1")
            .await;
        let spec = cluster.ok("get deploy web -o jsonpath={.spec.replicas}{.spec.template.spec.containers[0]['command','ports']}").await;
        assert!(spec.starts_with("0[\"sleep\",\"1\"]"), "{spec}");
        assert!(spec.contains("\"containerPort\":80"), "{spec}");
        cluster.ok("create namespace other").await;
        cluster.ok("create configmap c --from-literal=a=b").await;
        assert_eq!(cluster.ok("get cm c -o jsonpath={.data.a}").await, "b");
        cluster
            .ok("create secret generic s --from-literal=key=hunter2")
            .await;
        assert_eq!(
            cluster
                .ok("get secret s -o jsonpath={.data.key}{.type}")
                .await,
            "aHVudGVyMg==Opaque"
        );
        cluster.ok("create serviceaccount robot").await;
        cluster
            .ok("create service clusterip web --tcp=80:8080")
            .await;
        let ports = cluster
            .ok("get svc web -o jsonpath={.spec.ports[0].port}-{.spec.ports[0].targetPort}")
            .await;
        assert_eq!(ports, "80-8080");
        cluster
            .ok("create job once --image=busybox:1 -- true")
            .await;
        let dry = cluster
            .ok("create deployment dry --image=x --dry-run=server -o name")
            .await;
        assert_eq!(dry, "deployment.apps/dry\n");
        assert!(
            cluster
                .fails("get deploy dry", "")
                .await
                .contains("NotFound")
        );
        let duplicate = cluster.fails("create configmap c", "").await;
        assert!(
            duplicate.contains("configmaps \"c\" already exists"),
            "{duplicate}"
        );
        // Secret data must not appear in the audit log.
        let audit = cluster.audit.lock().join("\n");
        assert!(
            audit.contains("201 \"admin\" create secrets default/"),
            "{audit}"
        );
        assert!(
            !audit.contains("hunter2") && !audit.contains("aHVudGVyMg"),
            "{audit}"
        );
    });
}

#[test]
fn get_describe_and_selectors() {
    run_isolated(|cluster| async move {
        cluster.ok_with_stdin("apply -f -", DEPLOYMENT).await;
        cluster.ok("create configmap a").await;
        cluster.ok("label cm a tier=front").await;
        let table = cluster.ok("get deploy").await;
        assert!(
            table.starts_with("NAME   READY   UP-TO-DATE   AVAILABLE   AGE\nweb    0/1"),
            "{table}"
        );
        let wide = cluster.ok("get deploy web -o wide").await;
        assert!(
            wide.contains("CONTAINERS") && wide.contains("app=web"),
            "{wide}"
        );
        assert_eq!(
            cluster.ok("get cm -l tier=front -o name").await,
            "configmap/a\n"
        );
        let none = cluster.ok("get cm -l tier!=front,tier -o name").await;
        assert_eq!(none, "");
        assert_eq!(
            cluster
                .ok("get cm --field-selector metadata.name=a -o name")
                .await,
            "configmap/a\n"
        );
        let all = cluster.ok("get all -A").await;
        assert!(all.contains("deployment.apps/web"), "{all}");
        let described = cluster.ok("describe deploy web").await;
        assert!(described.contains("RollingUpdateStrategy:"), "{described}");
        let kinds = cluster.ok("api-resources").await;
        for line in [
            "configmaps ",
            "deployments ",
            "leases ",
            "endpointslices ",
            "selfsubjectreviews ",
        ] {
            assert!(kinds.contains(line), "{line}: {kinds}");
        }
        assert!(cluster.ok("api-versions").await.contains("apps/v1\n"));
        assert!(
            cluster
                .ok("version")
                .await
                .contains("Server Version: v1.36.0")
        );
        let missing = cluster.fails("get pod nope", "").await;
        assert_eq!(
            missing,
            "Error from server (NotFound): pods \"nope\" not found\n"
        );
        let unknown = cluster.fails("get nonsense", "").await;
        assert!(
            unknown.contains("the server doesn't have a resource type \"nonsense\""),
            "{unknown}"
        );
    });
}

#[test]
fn explain() {
    run_isolated(|cluster| async move {
        let text = cluster.ok("explain deployment.spec.strategy").await;
        assert!(
            text.contains("GROUP:      apps") && text.contains("rollingUpdate"),
            "{text}"
        );
        assert!(text.contains("<RollingUpdateDeployment>"), "{text}");
        let text = cluster
            .ok("explain pod.spec.containers.ports.containerPort")
            .await;
        assert!(text.contains("FIELD: containerPort <integer>"), "{text}");
        let text = cluster.ok("explain configmap --recursive").await;
        assert!(text.contains("binaryData"), "{text}");
        assert!(
            cluster
                .fails("explain pod.spec.nope", "")
                .await
                .contains("does not exist")
        );
    });
}

#[test]
fn edit_patch_and_rollout() {
    run_isolated(|cluster| async move {
        cluster.ok_with_stdin("apply -f -", DEPLOYMENT).await;
        let replicas = "get deploy web -o jsonpath={.spec.replicas}";
        cluster.ok("scale deploy web --replicas=2").await;
        assert_eq!(cluster.ok(replicas).await, "2");
        for (kind, patch) in [
            ("merge", r#"{"spec":{"replicas":3}}"#),
            (
                "json",
                r#"[{"op":"replace","path":"/spec/replicas","value":1}]"#,
            ),
            (
                "strategic",
                r#"{"spec":{"template":{"spec":{"containers":[{"name":"one","env":[{"name":"C","value":"c"}]}]}}}}"#,
            ),
        ] {
            let args = ["patch", "deploy", "web", "--type", kind, "-p", patch];
            let output = cluster.run("admin", &args, "").await;
            assert_eq!(output.stdout, "deployment.apps/web patched\n", "{output:?}");
        }
        let env = cluster
            .ok("get deploy web -o jsonpath={.spec.template.spec.containers[0].env[*].name}")
            .await;
        assert_eq!(env, "C A B");
        cluster.ok("edit deploy web").await;
        assert_eq!(cluster.ok(replicas).await, "4");
        cluster.ok("set image deploy/web one=busybox:2").await;
        cluster.ok("annotate deploy web note=x").await;
        cluster.ok("label deploy web app- tier=front").await;
        let labels = cluster
            .ok("get deploy web -o jsonpath={.metadata.labels}")
            .await;
        assert_eq!(labels, r#"{"tier":"front"}"#);
        cluster.ok("rollout pause deploy/web").await;
        assert_eq!(
            cluster
                .ok("get deploy web -o jsonpath={.spec.paused}")
                .await,
            "true"
        );
        cluster.ok("rollout resume deploy/web").await;
        cluster.ok("rollout restart deploy/web").await;
    });
}

#[test]
fn diff() {
    run_isolated(|cluster| async move {
        cluster.ok_with_stdin("apply -f -", DEPLOYMENT).await;
        assert_eq!(cluster.ok_with_stdin("diff -f -", DEPLOYMENT).await, "");
        let output = cluster
            .run_as(
                "admin",
                "diff -f -",
                &DEPLOYMENT.replace("busybox:1", "busybox:2"),
            )
            .await;
        assert_eq!(output.code, 1, "{output:?}");
        assert!(
            output.stdout.contains("-      - image: busybox:1")
                || output.stdout.contains("busybox:1"),
            "{output:?}"
        );
        assert!(output.stdout.contains("busybox:2"), "{output:?}");
        cluster
            .ok_with_stdin(
                "replace -f -",
                &DEPLOYMENT.replace("replicas: 1", "replicas: 5"),
            )
            .await;
        assert_eq!(
            cluster
                .ok("get deploy web -o jsonpath={.spec.replicas}")
                .await,
            "5"
        );
    });
}

#[test]
fn rejects_invalid_manifests() {
    run_isolated(|cluster| async move {
        let unknown = DEPLOYMENT.replace("replicas:", "replicsa:");
        let text = cluster.fails("apply -f -", &unknown).await;
        assert!(text.contains("unknown field \"spec.replicsa\""), "{text}");
        let invalid =
            DEPLOYMENT.replace("matchLabels: { app: web }", "matchLabels: { app: other }");
        let text = cluster.fails("apply -f -", &invalid).await;
        assert!(
            text.contains("spec.template.metadata.labels: Invalid value"),
            "{text}"
        );
        let bad_name = DEPLOYMENT.replace("name: web", "name: Web");
        let text = cluster.fails("apply -f -", &bad_name).await;
        assert!(
            text.contains("metadata.name: Invalid value: \"Web\""),
            "{text}"
        );
    });
}

#[test]
fn wait_and_delete() {
    run_isolated(|cluster| async move {
        cluster.ok_with_stdin("apply -f -", DEPLOYMENT).await;
        cluster.ok("create configmap a").await;
        let args = ["wait", "--for=delete", "cm/a", "--timeout=20s"];
        let waiting = cluster.command("admin", &args).spawn().unwrap();
        assert_eq!(cluster.ok("delete cm a").await, "configmap \"a\" deleted\n");
        let waited = waiting.wait_with_output().await.unwrap();
        assert!(waited.status.success(), "{waited:?}");
        let args = [
            "wait",
            "--for=jsonpath={.spec.replicas}=2",
            "deploy/web",
            "--timeout=20s",
        ];
        let waiting = cluster.command("admin", &args).spawn().unwrap();
        cluster.ok("scale deploy web --replicas=2").await;
        let waited = waiting.wait_with_output().await.unwrap();
        assert!(waited.status.success(), "{waited:?}");
        let pending = cluster
            .fails("rollout status deploy/web --timeout=2s", "")
            .await;
        assert!(pending.contains("timed out"), "{pending}");
        cluster.ok("delete deploy --all").await;
        assert_eq!(cluster.ok("get deploy -o name").await, "");
    });
}

#[test]
fn get_watch() {
    run_isolated(|cluster| async move {
        let args = ["get", "cm", "--watch", "-o", "name", "--request-timeout=8s"];
        let watching = cluster.command("admin", &args).spawn().unwrap();
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        cluster.ok("create configmap one").await;
        cluster.ok("create configmap two").await;
        let output = watching.wait_with_output().await.unwrap();
        let output = String::from_utf8(output.stdout).unwrap();
        assert_eq!(output, "configmap/one\nconfigmap/two\n");
    });
}

#[test]
fn run_and_expose() {
    run_isolated(|cluster| async move {
        cluster
            .ok("run web --image=busybox:1 --port=80 --labels=app=web")
            .await;
        cluster
            .ok("expose pod web --port=80 --name=web --type=NodePort")
            .await;
        let service = cluster.ok("get svc web -o wide").await;
        assert!(
            service.contains("NodePort") && service.contains("app=web"),
            "{service}"
        );
        let described = cluster.ok("describe pod web").await;
        assert!(
            described.contains("Image:") && described.contains("busybox:1"),
            "{described}"
        );
        assert!(cluster.ok("describe svc web").await.contains("Selector:"));
        assert!(
            cluster
                .ok("get pods")
                .await
                .contains("web    0/1     Pending")
        );
        let events = cluster.kubectl("events").await;
        assert!(events.stderr.contains("No events found"), "{events:?}");
        assert!(cluster.ok("cluster-info").await.contains("is running at"));
        cluster.ok("create configmap c --from-literal=a=b").await;
        let copied = cluster.ok("get cm c -o yaml").await;
        cluster.ok("delete cm c").await;
        assert_eq!(
            cluster.ok_with_stdin("create -f -", &copied).await,
            "configmap/c created\n"
        );
        cluster.ok("delete pod web --now --wait=false").await;
    });
}

const NODE: &str = "
apiVersion: v1
kind: Node
metadata: { name: n1 }
";

const POD_ON_NODE: &str = "
apiVersion: v1
kind: Pod
metadata:
  name: there
  ownerReferences: [{ apiVersion: apps/v1, kind: ReplicaSet, name: r, uid: u, controller: true }]
spec:
  nodeName: n1
  terminationGracePeriodSeconds: 0
  containers: [{ name: one, image: busybox }]
";

#[test]
fn taint_cordon_and_drain() {
    run_isolated(|cluster| async move {
        cluster.ok_with_stdin("create -f -", NODE).await;
        cluster.ok_with_stdin("create -f -", POD_ON_NODE).await;
        cluster.ok("taint node n1 a=b:NoSchedule").await;
        let described = cluster.ok("describe node n1").await;
        assert!(
            described.contains("Taints:             a=b:NoSchedule"),
            "{described}"
        );
        assert!(described.contains("there"), "{described}");
        assert_eq!(cluster.ok("cordon n1").await, "node/n1 cordoned\n");
        assert!(cluster.ok("get nodes").await.contains("SchedulingDisabled"));
        // No agent runs here to terminate the pod, so the eviction is recorded and drain keeps waiting.
        let drained = cluster.kubectl("drain n1 --force --timeout=3s").await;
        assert!(
            drained.stdout.contains("evicting pod default/there")
                || drained.stderr.contains("evicting pod default/there"),
            "{drained:?}"
        );
        let pod = cluster
            .kubectl("get pod there -o jsonpath={.metadata.deletionTimestamp}")
            .await;
        assert!(pod.code != 0 || !pod.stdout.is_empty(), "{pod:?}");
        assert_eq!(cluster.ok("uncordon n1").await, "node/n1 uncordoned\n");
    });
}
