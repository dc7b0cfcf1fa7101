# shellcheck shell=bash
# Sourced by the transcripts once the cluster runs. The service account `user` may edit the namespace `default`.
export KUBECONFIG=$PWD/kubeconfig REQUESTS_CA_BUNDLE=$PWD/ca.crt CURL_CA_BUNDLE=$PWD/ca.crt PYTHONDONTWRITEBYTECODE=1 API TOKEN
orc kube config >"$KUBECONFIG"
kubectl config view --raw -o 'jsonpath={..certificate-authority-data}' | base64 -d >ca.crt
API=$(kubectl config view -o 'jsonpath={..server}')
retry kubectl create serviceaccount user
quiet kubectl create rolebinding edit --clusterrole edit --serviceaccount default:user
quiet kubectl apply -f - <<<'apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: mesos}
rules: [{apiGroups: [mesos.orc.dev], resources: [roles], verbs: [use], resourceNames: ["*", a, b, double]}]'
quiet kubectl create rolebinding mesos --role mesos --serviceaccount default:user
TOKEN=$(kubectl create token user)
quiet kubectl wait --for condition=Ready node --all

python() { "$SOURCE/target/python/bin/python" "$SOURCE/tests/e2e/platforms/$1.py" "${@:2}"; }
