#!/usr/bin/env bash
# Chooses how far each crate is linted and optimised during `cargo ci`. Cargo passes the compiler and its arguments.

# Tests take far longer to optimise than to run. Cargo's profiles treat a package and its tests alike.
PLAIN=(-C opt-level=0 -C debug-assertions=off)

# Most of what level 1 gains comes from inlining and from moving values out of memory. With only those passes, a crate
# compiles in less than half the time. `optnone` is set after them, and selects LLVM's quick code generator.
LIGHT=(
	-C no-prepopulate-passes
	-C 'passes=cgscc(inline,function(sroa,early-cse,simplifycfg)),globaldce,forceattrs'
	-C 'llvm-args=-inline-threshold=45 -inlinehint-threshold=150 -force-attribute=optnone'
)

# The compiler's allocator takes a tenth of the page faults with huge pages.
export MALLOC_CONF=thp:always,metadata_thp:always

# The production build lints the libraries that are the same in both builds.
case " $* " in
*" --test "* | *" cluster/rt/"* | *" harness/sim/"* | *" harness/seatrial/"*) ;;
*"clippy-driver "*" --cfg madsim "*) shift ;;
esac

case " $* " in
*" -C opt-level=1 "*) ;;
*) exec "$@" ;;
esac

# Only code on which trials and real processes spend their time is optimised. Cargo caps the lints of dependencies.
case " $* " in
*" --test "*) level=("${PLAIN[@]}") ;;
# Light passes make large stack frames, and the limits of nesting in CEL and regular expressions assume small ones.
*" --crate-name cel "* | *" --crate-name regex_"*) level=() ;;
*" --cap-lints "* | *" cluster/"*"/src/lib.rs "* | *" cluster/seaworthy/src/main.rs "*) level=("${LIGHT[@]}") ;;
*"/src/lib.rs "*" --cfg madsim "* | *" harness/seatrial/src/main.rs "*) level=("${LIGHT[@]}") ;;
*) level=("${PLAIN[@]}") ;;
esac
exec "$@" "${level[@]}"
