#!/usr/bin/env bash
# The compiler of this workspace's crates during `cargo ci`; cargo passes the path of rustc and its arguments.
#
# Clippy compiles them, so that no crate is analysed a second time for its lints.
#
# Only code on which trials and real processes spend their time is optimised. Cargo's profiles cannot say that, because they
# treat a package and its tests alike, and tests take far longer to optimise than to run.
PLAIN=(-C opt-level=0 -C debug-assertions=off)
case " $* " in
*" --test "*) level=("${PLAIN[@]}") ;;
*" --cfg madsim "*)
	case " $* " in
	*"/src/lib.rs "* | *" harness/seatrial/src/main.rs "*) level=() ;;
	*) level=("${PLAIN[@]}") ;;
	esac
	;;
*" cluster/"*"/src/lib.rs "* | *" cluster/seaworthy/src/main.rs "*) level=() ;;
*) level=("${PLAIN[@]}") ;;
esac
exec clippy-driver "$@" "${level[@]}" -D warnings
