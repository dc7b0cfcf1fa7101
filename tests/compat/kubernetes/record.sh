#!/bin/bash
# Usage: record.sh [SCRIPT [ARGUMENT...]]
# Prints the answers of the kube-apiserver in PATH to record.py, or to SCRIPT. It runs with etcd, in namespaces of its own.
set -euo pipefail
[ $$ = 1 ] || exec unshare --net --mount --pid --fork --kill-child "$0" "$@"
cd "$(dirname "$0")"
ip link set lo up
work=$(mktemp -d)
trap 'umount --lazy "$work" && rmdir "$work"' EXIT
mount -t tmpfs tmpfs "$work"
openssl genrsa -out "$work/key" 2048
echo test,admin,1,system:masters >"$work/tokens"
# Features that orc's version of the API has, and that are off by default in the packaged one.
gates=$(printf '%s=true,' ContainerRestartRules ContainerStopSignals EnvFiles HPAConfigurableTolerance HostnameOverride ImageVolume)
# This one adds a default, which would have an owner.
[ $# != 0 ] || gates+=MaxUnavailableStatefulSet=true
etcd --data-dir "$work/etcd" &>"$work/log" &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir "$work" --token-auth-file "$work/tokens" \
    --service-account-key-file "$work/key" --service-account-signing-key-file "$work/key" --service-account-issuer https://test \
    --advertise-address 192.0.2.1 --bind-address 127.0.0.1 --service-cluster-ip-range 10.96.0.0/16 --allow-privileged \
    --service-node-port-range 1-65535 --enable-admission-plugins DenyServiceExternalIPs \
    --disable-admission-plugins DefaultTolerationSeconds --feature-gates "${gates%,}" &>>"$work/log" &
for _ in $(seq 120); do
    ! curl --silent --fail --insecure --noproxy '*' --output /dev/null --oauth2-bearer test https://127.0.0.1:6443/api/v1/namespaces/default/services/kubernetes || break
    sleep 1
done
/usr/bin/python3 -B "${1:-record.py}" "$work/apiserver.crt" "${@:2}"
