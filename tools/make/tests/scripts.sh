#!/bin/bash
# Tests the scripts of tools/make in a temporary repository, with a Makefile, a test binary and an apt-get of its own.
set -Eeuo pipefail
trap 'echo "error: $0: line ${BASH_LINENO[*]} $LINENO failed after this output:"; cat target/output' ERR
tools=$(realpath "$(dirname "$0")/..")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
unset MAKEFLAGS OVERRIDES "${!GIT_@}"
export GIT_CONFIG_GLOBAL=/dev/null

exits() { # CODE COMMAND...
    local code=0
    "${@:2}" &>target/output || code=$?
    [ $code = "$1" ]
}
prints() { grep -qE -- "$1" target/output; }
ran() { [ "$(sed -n 's/^ran //p' target/output | xargs)" = "$*" ]; }
stages() { exits "$1" setsid --wait "$tools/stages.sh" 'bad good partial unmet killed edits' "${@:2}"; }
commit() { git add . && git -c user.name=test -c user.email=test@example.com commit -q --allow-empty -m test; }

mkdir -p target/bin tools/make
echo target >.gitignore
cat >Makefile <<END
needs-unmet: ; @"$tools/require.sh" sh no-such-command
needs-%: ; @:
good unmet: ; @echo ran \$@
bad: ; @echo ran bad; false
partial: ; @echo ran partial; echo 'test a ... SKIPPED a: reason'
# The signal also ends the tee that copies the stage's output, so it waits for that copy.
killed: ; @echo ran killed; timeout 60 sh -c 'until grep -qx "ran killed" target/output; do sleep 0.1; done'; test -e target/resumed || kill 0
edits: ; @touch edited
ignored: ; cargo test --lib -- --include-ignored slow
plain: ; cargo test --lib
typo: ; cargo test --lib -- --ignored slow fast
elsewhere: ; cargo test -p other -- --ignored
END
git init -q
commit

stages 2 good typo
prints "unknown stage 'typo'"
ran

stages 130
ran bad good partial killed
prints "^good +$(git rev-parse --short=8 HEAD) +passed$"
prints '^bad .* failed'
prints '^partial .* incomplete: SKIPPED a: reason$'
prints '^unmet .* skipped: needs no-such-command'
prints '^killed .* interrupted$'
prints '^edits .* not run$'
touch target/resumed
stages 0 good killed
ran killed
for stage in bad partial unmet edits; do stages 1 $stage good; done
prints '^edits .*invalid'
prints '^killed .* outdated'

for change in 'echo >>edited' 'echo >>Makefile' commit commit 'export OVERRIDES=SEEDS=1'; do
    eval "$change"
    stages 0 good
    ran good
done

echo '#[test] fn fast() {} #[test] fn also_fast() {} #[test] #[ignore] fn slow() {}' | rustc --test -o target/tests -
echo 'package.name = "orc"' >Cargo.toml
echo 'orc no-such-command fast' >tools/make/unit-needs.txt
filters() {
    exits "$1" python3 "$tools/tests/filters.py" "$2" <<END
{"executable": "target/tests", "manifest_path": "Cargo.toml", "profile": {"test": true}, "target": {"kind": ["lib"], "name": "orc"}}
END
}
filters 0 ignored
for stage in plain elsewhere; do
    filters 1 $stage
    prints 'no stage runs the ignored test slow'
done
filters 1 typo
prints "'fast' runs no test"

cp "$tools"/{require,unit}.sh tools/make
CARGO_PKG_NAME=orc SKIP_LOG=/dev/null exits 0 tools/make/unit.sh target/tests
prints 'SKIPPED orc fast .*needs no-such-command'
prints ' 1 passed.* 1 filtered out'

echo 'echo 0' >target/bin/id
cat >target/bin/apt-get <<'END'
case $* in *broken) echo 'E: Unable to locate package' && exit 100 ;; esac
[ -e "target/$2" ] || { touch "target/$2" && echo 'E: Could not get lock' && exit 100; }
echo "$*" >>target/apt
END
chmod +x target/bin/*
PATH=$work/target/bin:$PATH
exits 0 "$tools/apt.sh" sh:present no-such-package
diff target/apt - <<<$'-qq update\n-qq install --yes --no-install-recommends no-such-package'
exits 1 "$tools/apt.sh" broken
prints 'Unable to locate'
