# shellcheck shell=bash
# A daemon on the neighbour, for the stages that need a second node. `neighbour ARGUMENT...` runs its orc.
root=$(mktemp -d)
echo '{}' >"$root/daemon.json"

neighbour() {
    vm neighbour env "ORC_CONFIG_FILE=$root/daemon.json" "ORC_DATA_ROOT=$root/data" "ORC_RUN_ROOT=$root/run" \
        "ORC_CGROUP_PARENT=/orc-vm-${root##*.}" "PATH=$root/bin:$PATH" "$(realpath "$ORC")" "$@"
}
get() { neighbour kube config >"$root/kubeconfig" && vm neighbour kubectl --kubeconfig "$root/kubeconfig" get "$@"; }

clean_up() {
    neighbour swarm leave --force || true
    neighbour daemon stop || true
    rm -rf --one-file-system "$root"
}
trap 'clean_up &>/dev/null' EXIT
