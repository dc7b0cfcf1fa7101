#!/bin/sh
# A RUSTC_WRAPPER that makes unoptimized code faster, and compiles it in about the same time.
#
# Such code spends most of its time in calls of tiny generic functions. `opt-level = 1` would more than double the
# build, whereas inlining them costs about as much as a single codegen unit saves. It has to apply to every crate,
# because each uses the generic functions that its dependencies have already instantiated.
case " $* " in
*" -C incremental="*) exec "$@" ;;
*" -C opt-level="*) exec "$@" -C codegen-units=1 ;;
esac
# Inlined functions do not share stack slots, so those with large frames remain calls.
exec "$@" -C codegen-units=1 -C llvm-args=-inline-max-stacksize=256 \
    -C passes='function(sroa,simplifycfg),cgscc(inline,function(sroa,early-cse,simplifycfg)),globaldce'
