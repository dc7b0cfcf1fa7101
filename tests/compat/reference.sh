#!/bin/bash
# Installs the programs that orc is compared with into a root file system of their own.
#
#   reference.sh ROOT
#
# Docker Engine, buildx, Compose 2, Podman and rsyslog come from Debian unstable, Compose 5, Tilt and Traefik from conda-forge,
# and Ansible and the SDKs from their languages' registries. Needs mmdebstrap, micromamba, pip and npm.
set -euo pipefail
root=$(realpath --canonicalize-missing "$1")
! cmp --silent "$0" "$root/installed" || exit 0
for program in mmdebstrap micromamba pip3 npm; do
    command -v $program >/dev/null || { echo "make compat needs $program; install it first" >&2; exit 1; }
done

packages=(
    docker.io docker-cli docker-buildx docker-compose docker-registry busybox-static ca-certificates crun curl git
    iproute2 iptables jq mount nodejs openssh-client openssh-server openssl podman procps python3 rsyslog
    rsyslog-gnutls util-linux xz-utils
)
if [ ! -d "$root" ]; then
    rm -rf "$root.partial" && mkdir -p "$root.partial"
    mmdebstrap --variant=apt --include="${packages[*]}" --dpkgopt=force-unsafe-io \
        --aptopt='Acquire::Check-Valid-Until "false"' sid "$root.partial"
    mv "$root.partial" "$root"
elif ! chroot "$root" dpkg-query --status "${packages[@]}" &>/dev/null; then
    # The list has grown since. In runlevel 1, no package starts its service.
    chroot "$root" apt-get update -qq
    DEBIAN_FRONTEND=noninteractive RUNLEVEL=1 chroot "$root" apt-get install -qq --no-install-recommends --no-upgrade "${packages[@]}"
fi

# `docker compose` is Compose 5, and `docker-compose-2` is Debian's.
rm -rf "$root/opt/conda"
micromamba create --yes --quiet --prefix "$root/opt/conda" --channel conda-forge docker-compose=5 tilt traefik=3
install -D "$(realpath "$root/opt/conda/bin/docker-compose")" "$root/usr/local/lib/docker/cli-plugins/docker-compose"
install "$root"/opt/conda/bin/{tilt,traefik} "$root/usr/local/bin"
ln -sf /usr/libexec/docker/cli-plugins/docker-compose "$root/usr/local/bin/docker-compose-2"
rm -rf "$root/opt/conda"

python=$(chroot "$root" python3 -c 'import sys; print("%d.%d" % sys.version_info[:2])')
pip3 install --quiet --upgrade --only-binary=:all: --python-version "$python" \
    --target "$root/usr/local/lib/python$python/dist-packages" docker testcontainers
# Ansible's stack module needs jsondiff.
pip3 install --quiet --upgrade --only-binary=:all: --python-version "$python" --no-compile \
    --target "$root/usr/local/lib/python$python/dist-packages" ansible jsondiff
npm install --silent --ignore-scripts --prefix "$root/usr/local" testcontainers @devcontainers/cli
ln -sf ../node_modules/.bin/devcontainer "$root/usr/local/bin/devcontainer"
cp "$0" "$root/installed"
