#!/bin/sh
# A RUSTC_WRAPPER that trades the time to compile unoptimized code against the time to run it.
#
# Such code spends most of its time in calls of tiny generic functions. `opt-level = 1` would more than double the
# build, whereas inlining them adds about a third. It has to apply to every library, because each uses the generic
# functions that its dependencies have already instantiated.

# rustc's allocator asks for huge pages only if told to.
export MALLOC_CONF=thp:always,metadata_thp:always
case " $* " in
*" -C incremental="*) exec "$@" ;;
*" --crate-name edits "*) ;;
# Other tests run too briefly to gain by it.
*" -C opt-level="* | *" --test "*) exec "$@" -C codegen-units=1 ;;
esac
# Inlined functions do not share stack slots, so those with large frames remain calls.
exec "$@" -C codegen-units=1 -C llvm-args=-inline-max-stacksize=256 -C llvm-args=-inline-threshold=50 \
    -C passes='function(sroa,simplifycfg),cgscc(inline,function(sroa,early-cse,simplifycfg)),globaldce'
