#!/bin/bash
# Builds the testbed with profile-guided optimisation, and copies it into the directory $1. That takes two builds, so it
# pays only for long nights; see docs/results/trial-speed.md.
set -euo pipefail

destination=${1:?usage: harness/xtask/profiled.sh DIRECTORY}
target=$PWD/target/profiled
counters=$target/counters
host=$(rustc --print host-tuple)
program=$target/$host/trial/seatrial

# With `--target`, the flag does not reach macros and build scripts.
build() {
	cargo build --profile trial --bin seatrial --target "$host" --target-dir "$target" --config "build.rustflags=['$1']"
}

# A process writes its counters when it exits, and workers are killed. `replay` has none. Its verdict does not matter.
train() {
	"$program" replay --scenario "$1" --seed "$2" --log /dev/null >/dev/null || true
}

mkdir -p "$destination"
rustup component add llvm-tools
build "-Cprofile-generate=$counters"
rm -rf "$counters"
for scenario in squall cloud store; do train "$scenario" 1; done
for seed in {1..24}; do train small "$seed"; done
"$(rustc --print target-libdir)/../bin/llvm-profdata" merge -o "$target/trials.profdata" "$counters"
build "-Cprofile-use=$target/trials.profdata"
cp "$program" "$destination"
