#!/bin/bash
# A lab of real nodes, each with 20 pods and 5 services: joining, a rollout, and the loss of a tenth of the nodes.
#
#   [BENCH_NODES=N] benches/nodes/run.sh ORC
#
# More than 32 nodes need higher limits of the kernel: see docs/reference/cluster.md. The default is 100 with them, and 30 without.
set -euo pipefail
export BENCH_NODES=${BENCH_NODES:-$(($(cat /proc/sys/net/ipv4/neigh/default/gc_thresh3) > 10000 ? 100 : 30))}
[ -n "${IN_NAMESPACES:-}" ] || IN_NAMESPACES=1 exec unshare --mount --net "$0" "$@"
source=$(cd "$(dirname "$0")/../.." && pwd)
# shellcheck source=benches/measure.sh
. "$source/benches/measure.sh"
PATH=$(dirname "$(realpath "$1")"):$PATH
nodes=$BENCH_NODES
services=$((nodes * 5)) pods=$((nodes * 20)) lost=$((nodes / 10))
directory=$(mktemp -d)
cd "$directory"
export ORC_DATA_ROOT=$PWD/data ORC_RUN_ROOT=$PWD/run ORC_CGROUP_PARENT=/orc-bench-nodes-$$ KUBECONFIG=$PWD/kubeconfig
trap 'jobs -p | xargs -r kill || true; orc lab rm >log; rm -rf --one-file-system "$directory"' EXIT
ip link set lo up

deploy() { # VERSION
    for number in $(seq $services); do
        echo "---
{apiVersion: v1, kind: Service, metadata: {name: s$number}, spec: {selector: {app: s$number}, ports: [{port: 80}]}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: s$number}, spec: {replicas: 4, selector: {matchLabels: {app: s$number}},
  template: {metadata: {labels: {app: s$number, version: $1}}, spec: {terminationGracePeriodSeconds: 0, enableServiceLinks: false,
    containers: [{name: web, image: 'busybox:1', command: [httpd, -f, -h, /var/www]}]}}}}"
    done >services.yaml
    orc lab exec n1 -- orc apply -f services.yaml && until_ready "$1" $((nodes + 1))
}

# Until all pods of a version are ready, on nodes with a number below the limit.
# The lab saturates the host, so its speed is a result. A step fails when it stalls for 5 minutes, or after 30.
until_ready() { # VERSION LIMIT
    local ready most=0 start=$SECONDS progress=$SECONDS
    while ((SECONDS - progress < 300 && SECONDS - start < 1800)); do
        ready=$(kubectl get pods -l "version=$1" -o wide | awk -v limit="$2" '$2 == "1/1" && substr($7, 2) + 0 < limit' | wc -l)
        [ "$ready" -lt $pods ] || return 0
        [ "$ready" -le "$most" ] || most=$ready progress=$SECONDS
        echo "$((SECONDS - start)) s: $ready of $pods pods are ready"
        sleep 5
    done
    return 1
}

step() { # TITLE DETAILS COMMAND...
    local start=$SECONDS
    measure step "${@:3}"
    figure "$nodes nodes: $1" $((SECONDS - start)) s '' "$2"
}

step 'start and join' '3 of them managers' orc lab create --managers 3 --workers $((nodes - 3))
# Real managers have processors of their own, so these get priority over the workers.
for node in n1 n2 n3; do
    group=$ORC_CGROUP_PARENT/labs/lab/$node
    if [ -d "/sys/fs/cgroup/cpu$group" ]; then
        echo 102400 >"/sys/fs/cgroup/cpu$group/cpu.shares"
    else
        echo 10000 >"/sys/fs/cgroup$group/cpu.weight"
    fi
done
orc lab kubeconfig >"$KUBECONFIG"
kubectl get nodes --watch --no-headers >nodes.log &
seq "$nodes" | xargs -P4 -I{} orc lab exec n{} -- orc import "$source/target/images/busybox.tar" busybox:1 >log
step deploy "$pods pods in $services services" deploy one
step 'roll out all services at once' '' deploy two
killed_at=$(wc -l <nodes.log)
measure kill orc lab kill "$(seq -s, -f n%g $((nodes - lost + 1)) "$nodes")"
step "replace the pods of $lost killed nodes" '' until_ready two $((nodes - lost + 1))
measure request kubectl exec deployment/s1 -- timeout 10 wget -O- "s$services"
# The watch must have lasted, or it would have missed failures.
grep -q "^n$nodes .*NotReady" nodes.log
awk -v at="$killed_at" -v last=$((nodes - lost)) '$2 != "Ready" && (NR <= at || substr($1, 2) + 0 <= last) { print $1 }' nodes.log | sort -u >failed
figure "$nodes nodes: false node failures" "$(wc -l <failed)" '' '<= 0' 'with the default heartbeat'
