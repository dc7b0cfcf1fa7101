#!/bin/bash
# The linker of `make dist`. It puts the functions that a host without a cluster uses side by side, so that
# its processes map a third as much of the binary. `make hot-functions` updates their list.
#
# It also leaves a binary with symbols, in the default order, as orc.symbols beside the result.
set -euo pipefail
list=$(dirname "$0")/hot-functions.gz

unstripped=() previous=
for argument; do
    [ "$previous" != -o ] || symbols=$(dirname "$argument")/../orc.symbols
    [ "$argument" = -Wl,--strip-all ] || unstripped+=("$argument")
    previous=$argument
done
cc "${unstripped[@]}" -o "$symbols"
# GNU ld cannot order functions.
[[ " $* " = *' -fuse-ld=lld '* ]] || exec cc "$@"

order=$(mktemp)
trap 'rm "$order"' EXIT
# A line of the list has a name without its hash or number, which differ between builds, and a size, which tells the
# instances of a generic function apart. If none has that size any more, all of them are taken.
nm --print-size --defined-only "$symbols" | awk -v list=<(gzip -dc "$list") '
    BEGIN { while ((getline <list) > 0) { hot_names[$1]; hot[$1, $2] } }
    NF == 4 {
        name = $4
        sub(/17h[0-9a-f]+E([.].*)?$|[.][0-9]+$/, "", name)
        sub(/^0+/, "", $2)
        if ((name, $2) in hot) { print $4; found[name] } else if (name in hot_names) others[name] = others[name] $4 "\n"
    }
    END { for (name in others) if (!(name in found)) printf "%s", others[name] }' | LC_ALL=C sort >"$order"
cc "$@" "-Wl,--symbol-ordering-file=$order,--no-warn-symbol-ordering"
