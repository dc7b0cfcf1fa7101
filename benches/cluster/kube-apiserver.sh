#!/bin/bash
# Starts etcd and kube-apiserver on the loopback interface. Writes `kube.json` for their administrator, and `pids`.
set -euo pipefail
certificate() { # NAME SUBJECT FLAG...
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout "$1.key" -out "$1.crt" -subj "${@:2}"
}
certificate ca /CN=ca
certificate own /O=system:masters/CN=bench -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1
etcd --data-dir etcd &>etcd.log &
echo $! >pids
kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 127.0.0.1 \
    --endpoint-reconciler-type none --tls-cert-file own.crt --tls-private-key-file own.key --client-ca-file ca.crt \
    --authorization-mode RBAC --service-account-issuer bench --service-account-key-file own.crt \
    --service-account-signing-key-file own.key --service-cluster-ip-range 10.96.0.0/16 &>kube-apiserver.log &
echo $! >>pids
jq -n --rawfile ca ca.crt --rawfile crt own.crt --rawfile key own.key '{
    clusters: [{name: "a", cluster: {server: "https://127.0.0.1:6443", "certificate-authority-data": ($ca | @base64)}}],
    users: [{name: "a", user: {"client-certificate-data": ($crt | @base64), "client-key-data": ($key | @base64)}}],
    contexts: [{name: "a", context: {cluster: "a", user: "a"}}], "current-context": "a"}' >kube.json
# No controller manager creates it.
timeout 60 sh -c 'until kubectl --kubeconfig kube.json create serviceaccount default; do sleep 1; done' || { tail kube-apiserver.log; exit 1; }
