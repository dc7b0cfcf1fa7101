//! Tests that a watch outlives the compaction of the watch history.

use crate::support::cluster::Cluster;

/// Watches all ConfigMaps except a large one, and rewrites that one until the 64 MiB history no longer
/// includes the watch's starting version. Each change counts 2 MB, for the old and the new value.
const OVERFLOW_HISTORY_SCRIPT: &str = r#"
    maps=/api/v1/namespaces/default/configmaps
    first=$(kubectl create configmap large -o 'jsonpath={.metadata.resourceVersion}')
    kubectl get --raw "$maps?watch=1&resourceVersion=$first&fieldSelector=metadata.name%21%3Dlarge" >told &
    watch=$!
    fill=$(head -c 1000000 /dev/zero | tr '\0' x)
    for number in $(seq 35); do
        printf '{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"large"},"data":{"%s":"%s"}}' $number "$fill" >large.json
        kubectl replace --raw $maps/large -f large.json >/dev/null || exit
        [ $((number % 7)) != 0 ] || last=$(kubectl create configmap small-$number -o 'jsonpath={.metadata.resourceVersion}')
    done
    until grep -q small-35 told; do sleep 0.1; done
    kill $watch
    grep -o '"name":"small-[0-9]*"' told
    kubectl get --raw "$maps?watch=1&resourceVersion=$first" 2>&1
    kubectl get --raw "$maps?watch=1&resourceVersion=$((last - 1))&timeoutSeconds=1" | grep -o '"name":"small-[0-9]*"'"#;

#[test]
fn watch_survives_history_compaction() {
    let cluster = Cluster::new("watches", 3, 0);
    // Use a follower, because the leader sees every write first.
    let output = cluster
        .run_on("n2", ["sh", "-c", OVERFLOW_HISTORY_SCRIPT])
        .ok();
    let mut lines: Vec<&str> = output.lines().collect();
    let error = lines.remove(5);
    assert!(
        error.contains("(Expired): too old resource version"),
        "{output}"
    );
    let names = [7, 14, 21, 28, 35, 35].map(|number| format!("\"name\":\"small-{number}\""));
    assert_eq!(lines, names);
}
