//! Authentication and authorization, tested through kubectl.

use orc_kube::pki::identity::{NodeIdentity, Role, Subject};

use crate::cluster::run_isolated;

#[test]
fn whoami_and_can_i_as_admin() {
    run_isolated(|cluster| async move {
        let whoami = cluster.ok("auth whoami").await;
        assert!(whoami.contains("Username    admin"), "{whoami}");
        assert!(
            whoami.contains("[system:masters system:authenticated]"),
            "{whoami}"
        );
        assert_eq!(cluster.ok("auth can-i delete nodes").await, "yes\n");
        cluster
            .ok("create clusterrole all --verb * --resource *.*")
            .await;
        cluster
            .ok("create clusterrolebinding all --clusterrole all --group system:masters")
            .await;
        assert!(cluster.ok("auth can-i --list").await.contains("*.*"));
    });
}

#[test]
fn service_account_has_its_role_until_deleted() {
    run_isolated(|cluster| async move {
        cluster.ok("create serviceaccount robot").await;
        cluster
            .ok("create role reader --verb get,list --resource pods,configmaps")
            .await;
        cluster
            .ok("create rolebinding reader --role reader --serviceaccount default:robot")
            .await;
        let token = cluster.ok("create token robot --duration=20m").await;
        cluster.write_token_kubeconfig("robot", token.trim());
        let whoami = cluster.run_as("robot", "auth whoami", "").await;
        assert!(
            whoami
                .stdout
                .contains("system:serviceaccount:default:robot"),
            "{whoami:?}"
        );
        let listed = cluster.run_as("robot", "get cm", "").await;
        assert_eq!(listed.code, 0, "{listed:?}");
        for (command, expected) in [
            ("auth can-i list pods", "yes"),
            ("auth can-i get secrets", "no"),
            ("auth can-i create pods", "no"),
            ("auth can-i list pods -n other", "no"),
        ] {
            let output = cluster.run_as("robot", command, "").await;
            assert!(output.stdout.starts_with(expected), "{command}: {output:?}");
        }
        let forbidden = cluster.run_as("robot", "create configmap x", "").await;
        assert!(
            forbidden.stderr.contains(
                r#"configmaps is forbidden: User "system:serviceaccount:default:robot" cannot create resource "configmaps" in API group "" in the namespace "default""#
            ),
            "{forbidden:?}"
        );
        cluster.ok("delete serviceaccount robot").await;
        let after_deletion = cluster.run_as("robot", "get cm", "").await;
        assert!(
            after_deletion.stderr.contains("Unauthorized"),
            "{after_deletion:?}"
        );
        cluster.write_token_kubeconfig("mallory", &format!("{}x", token.trim()));
        let tampered = cluster.run_as("mallory", "get cm", "").await;
        assert!(tampered.stderr.contains("Unauthorized"), "{tampered:?}");
    });
}

const NODE: &str = "
apiVersion: v1
kind: Node
metadata: { name: n1 }
";

#[test]
fn node_can_modify_only_itself() {
    run_isolated(|cluster| async move {
        let identity = NodeIdentity::new("test", "n1", Role::Worker).unwrap();
        let names = vec![];
        cluster.write_subject_kubeconfig("n1", &Subject::Node { identity, names });
        let created = cluster.run_as("n1", "create -f -", NODE).await;
        assert_eq!(created.stdout, "node/n1 created\n", "{created:?}");
        let other = cluster
            .run_as("n1", "create -f -", &NODE.replace("n1", "n2"))
            .await;
        assert!(other.stderr.contains("is forbidden"), "{other:?}");
        for (args, reason) in [
            (
                vec![
                    "patch",
                    "node",
                    "n1",
                    "--type=merge",
                    "-p",
                    r#"{"metadata":{"labels":{"node-role.kubernetes.io/x":"y"}}}"#,
                ],
                "a node may not modify its label node-role.kubernetes.io/x",
            ),
            (
                vec![
                    "patch",
                    "node",
                    "n1",
                    "--type=merge",
                    "-p",
                    r#"{"spec":{"taints":[{"key":"a","effect":"NoSchedule"}]}}"#,
                ],
                "a node may not modify its own taints",
            ),
            (
                vec![
                    "patch",
                    "node",
                    "n1",
                    "--type=merge",
                    "-p",
                    r#"{"metadata":{"ownerReferences":[{"apiVersion":"v1","kind":"ConfigMap","name":"x","uid":"u"}]}}"#,
                ],
                "a node may not set its own ownerReferences",
            ),
            (
                vec![
                    "patch",
                    "node",
                    "n1",
                    "--type=json",
                    "-p",
                    r#"[{"op":"add","path":"/metadata/labels","value":{}}]"#,
                ],
                "a node may not use JSON patch on its own objects",
            ),
            (vec!["delete", "node", "n1"], "cannot delete resource"),
            (vec!["get", "secrets", "-A"], "cannot list resource"),
        ] {
            let output = cluster.run("n1", &args, "").await;
            assert!(output.stderr.contains(reason), "{args:?}: {output:?}");
        }
        let status = r#"{"status":{"conditions":[{"type":"Ready","status":"True"}]}}"#;
        let args = ["patch", "node", "n1", "--subresource=status", "-p", status];
        let patched = cluster.run("n1", &args, "").await;
        assert_eq!(patched.code, 0, "{patched:?}");
        assert!(cluster.ok("get nodes").await.contains("n1     Ready"));
    });
}
