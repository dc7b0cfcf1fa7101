#!/bin/bash
# orc beside crun, Docker, Podman, Compose and Swarm, and beside itself at ten times the usual size.
#
#   benches/host/run.sh ORC [PART...]     (the parts are the functions part_* of the other scripts)
#
# It runs on the throwaway host of `make compat`, with its data on the disk of the temporary directory.
set -euo pipefail
orc=$(realpath "$1")
cd "$(dirname "$0")/../.."
tests/compat/reference.sh target/compat/root
directory=$(mktemp -d)
trap 'rm -rf --one-file-system "$directory"' EXIT
ln -s "$orc" "$directory/orc"
ln -s "$PWD/target/images" "$directory/images"
cat benches/measure.sh benches/host/{parts,pull,rebuild,stack,swarm,sweep,worktree}.sh >"$directory/lib.sh"
cp benches/host/delay.py target/vm/images/{flask,nginx,postgres}.tar "$directory"
install -D "$(command -v kubectl)" "$directory/bin/kubectl"
strip -o "$directory/stripped" "$orc"
# shellcheck source=benches/measure.sh
. benches/measure.sh
figure 'size of the binary' "$(stat -c %s "$directory/stripped" | awk '{ printf "%.1f", $1 / 2^20 }')" MiB '<= 80' ''
parts=${*:2}
tests/compat/host.sh "$PWD/target/compat/root" "$directory" "${parts:-pull stack worktree memory run attach compose sweep scale cycles rebuild swarm spread}"
