#!/bin/bash
# Runs all benchmarks and writes the report, once `make bench` has built them.
# After a failure or an interruption, it resumes with those that have no log for this binary.
#
#   benches/all.sh ORC
set -euo pipefail
ORC_BIN=$(realpath "$1")
export ORC_BIN
cd "$(dirname "$0")/.."
# A capitalized word is the heading of the next table.
benchmarks=(
    Containers host-{stack,worktree,run,attach,compose,memory} rootless compose-{projects,config,durability} dns
    Images host-{pull,rebuild}
    Sweep host-sweep
    Backups backup
    Routes proxy cluster-{wake,overlay}
    Dashboard dashboard
    Clusters host-{swarm,spread} cluster-{apiserver,load,failover,vip,loss} sched store
    Scale compose-neighbours cluster-agents nodes host-{cycles,scale}
)

run() { # NAME [PART]
    if [ -e "benches/$1/run.sh" ]; then
        "benches/$1/run.sh" "$ORC_BIN" "${@:2}"
    else
        target/bench/bench "$@"
    fi
}

failed=()
# The pulls run first: ext4 without a journal creates files slowly for minutes after the others have deleted theirs.
for benchmark in host-pull "${benchmarks[@]}"; do
    log=target/bench/$benchmark.log
    [[ $benchmark != [[:upper:]]* ]] || echo "heading | $benchmark" >"$log"
    [ ! "$log" -nt "$ORC_BIN" ] || continue
    IFS=- read -ra words <<<"$benchmark"
    echo "$(date +%T) ${words[*]}"
    if run "${words[@]}" | tee "$log.partial"; then
        mv "$log.partial" "$log"
    else
        failed+=("$benchmark")
    fi
done
[ ${#failed[@]} = 0 ] || { echo "failed: ${failed[*]}" >&2; exit 1; }
(cd target/bench && cat "${benchmarks[@]/%/.log}" >log && rm "${benchmarks[@]/%/.log}")
benches/report.sh target/bench/log
