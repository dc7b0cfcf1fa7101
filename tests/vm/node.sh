# shellcheck shell=bash
# A daemon on the neighbour, for the stages that need a second node. `neighbour ARGUMENT...` runs its orc.
root=$(mktemp -d)
echo '{}' >"$root/daemon.json"

neighbour() {
    vm neighbour env "ORC_CONFIG_FILE=$root/daemon.json" "ORC_DATA_ROOT=$root/data" "ORC_RUN_ROOT=$root/run" \
        "ORC_CGROUP_PARENT=/orc-vm-${root##*.}" "XDG_CONFIG_HOME=$root/config" "PATH=$root/bin:$PATH" "$(realpath "$ORC")" "$@"
}
get() { neighbour kube config >"$root/kubeconfig" && vm neighbour kubectl --kubeconfig "$root/kubeconfig" get "$@"; }
# The guest's clock runs slower than this machine's.
set_clock() { vm root "date -s @$(date +%s)" >/dev/null; }

# Lets the neighbour's orc log in to the guest.
configure_ssh() {
    echo "10.77.0.1 $(vm root cat /etc/ssh/ssh_host_ed25519_key.pub)" >"$root/known_hosts"
    install -D /dev/stdin "$root/bin/ssh" <<END
#!/bin/sh
exec $(command -v ssh) -F none -i "$VM_BASE/key" -o BatchMode=yes \
    -o UserKnownHostsFile=$root/known_hosts -o KexAlgorithms=curve25519-sha256 "\$@"
END
}

clean_up() {
    neighbour swarm leave --force || true
    neighbour daemon stop || true
    rm -rf --one-file-system "$root"
}
trap 'clean_up &>/dev/null' EXIT
