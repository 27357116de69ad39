#!/bin/sh
# Wraps rustc for `cargo xtask coverage`. Only the product counts its lines, because counting is slow; the program gets
# the flags so that it links the counters' runtime. Workers are killed, so the counters must live in their file.
case " $* " in
*" cluster/rt/allocator/"*) ;;
*" cluster/"*"/src/lib.rs "*"--crate-type lib "* | *" harness/seatrial/src/main.rs "*)
	set -- "$@" -C instrument-coverage -C llvm-args=-runtime-counter-relocation
	;;
esac
exec "$(dirname "$0")/../../.cargo/rustc.sh" "$@"
