# shellcheck shell=bash
# What run.sh runs as the ordinary user: whole commands in alternating rounds, and their medians.
set -euo pipefail
image=localhost/busybox:1
# Podman 4.3 would otherwise copy the image for each container.
export STORAGE_DRIVER=overlay

# shellcheck source=benches/measure.sh
. "$SOURCE/benches/measure.sh"

mkdir project && cd project
echo services: >compose.yaml
for number in {1..10}; do
    echo "  s$number: {image: '$image', command: sleep 999, stop_signal: SIGKILL}" >>compose.yaml
done
for engine in orc podman; do
    measure import $engine import "$SOURCE/target/images/busybox.tar" $image
    measure first $engine run --rm $image true
done
for _ in {1..21}; do
    for engine in orc podman; do measure $engine-run $engine run --rm $image true; done
done
for _ in {1..5}; do
    for engine in orc podman; do
        compose=${engine/podman/podman-compose}
        measure $engine-up "$compose" up -d
        [ "$($engine ps -q | wc -l)" = 10 ]
        measure $engine-down "$compose" down -t 0
    done
done
echo "rootless, beside $(podman --version) with $(podman info --format '{{.Store.GraphDriverName}} and {{.Host.OCIRuntime.Name}}'):"
ratio 'rootless run --rm true: Podman / orc' '>= 5' podman-run orc-run
ratio 'rootless up -d of 10 services: Podman / orc' '>= 5' podman-up orc-up
ratio 'rootless down -t 0 of them: Podman / orc' '' podman-down orc-down
orc daemon stop >/dev/null
