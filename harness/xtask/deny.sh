#!/usr/bin/env bash
# Runs checks of `cargo deny` on the dependencies of all crates. Installs it below target/, unless it is in PATH.
#
#   harness/xtask/deny.sh licenses sources
#   harness/xtask/deny.sh advisories
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
VERSION=0.19.0

prefix=$PWD/target/cargo-deny-$VERSION
PATH=$prefix/bin:$PATH
if command -v cargo-deny >/dev/null; then
	:
elif command -v micromamba >/dev/null; then
	micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "cargo-deny=$VERSION"
else
	echo "compiling cargo-deny, which takes some minutes; with micromamba, it is installed in seconds" >&2
	cargo install --quiet --locked --root "$prefix" "cargo-deny@$VERSION"
fi
exec cargo-deny --locked --workspace check "$@"
