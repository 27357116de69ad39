#!/usr/bin/env bash
# Installs kubectl, Helm 3, Helm 4 and the Python client in a directory if they are missing, and prints the environment
# variables that the tests use to find them. A kubectl that is already in PATH is kept.
#
#   eval "$(cluster/seaworthy/tests/clients/install.sh target/clients)"
#   cargo test -p seaworthy --test kubectl -- --ignored helm python
#
# Needs micromamba or Go, and python3 with its module venv.
set -euo pipefail
# One minor version behind the API: within kubectl's supported skew, and the newest on conda-forge.
KUBECTL=1.34.1
HELM=(3.19.0 4.2.0)
PYTHON_CLIENT=37.0.3
GO=1.25.5

mkdir -p "${1:?usage: install.sh DIRECTORY}"
cd "$1"

# Runs a Go that can build the clients. Debian's is too old for them, but can fetch a newer one as a module.
recent_go() {
	if [ "$(printf '%s\n' "go$GO" "$(go env GOVERSION)" | sort -V | head -n 1)" = "go$GO" ]; then
		go "$@"
		return
	fi
	local module root
	module=golang.org/toolchain@v0.0.1-go$GO.linux-$(go env GOARCH)
	(cd / && go mod download "$module")
	root=$(go env GOMODCACHE)/$module
	chmod +x "$root"/bin/* "$root"/pkg/tool/*/*
	GOROOT=$root "$root/bin/go" "$@"
}

# The module of kubectl has no main package.
build_kubectl() (
	mkdir -p "$1/source"
	cd "$1/source"
	printf 'module kubectl\n\nrequire k8s.io/kubectl v0.%s\n' "${KUBECTL#1.}" >go.mod
	cat >main.go <<-'GO'
		package main

		import (
			"k8s.io/component-base/cli"
			"k8s.io/kubectl/pkg/cmd"
			"k8s.io/kubectl/pkg/cmd/util"
		)

		func main() { util.CheckErr(cli.RunNoErrOutput(cmd.NewDefaultKubectlCommand())) }
	GO
	recent_go build -mod=mod -buildvcs=false -ldflags "-X k8s.io/component-base/version.gitVersion=v$KUBECTL" -o "$1/bin/kubectl"
)

if ! command -v kubectl >/dev/null; then
	prefix=$PWD/kubectl-$KUBECTL
	if [ -x "$prefix/bin/kubectl" ]; then
		:
	elif command -v micromamba >/dev/null; then
		micromamba create --yes --prefix "$prefix" --channel conda-forge "kubernetes-client=${KUBECTL%.*}" >&2
	else
		build_kubectl "$prefix" >&2
	fi
	printf 'export PATH=%q:$PATH\n' "$prefix/bin"
fi

for version in "${HELM[@]}"; do
	major=${version%%.*}
	prefix=$PWD/helm-$version
	if [ -x "$prefix/bin/helm" ]; then
		:
	elif command -v micromamba >/dev/null; then
		micromamba create --yes --prefix "$prefix" --channel conda-forge "kubernetes-helm=$version" >&2
	else
		GOBIN=$prefix/bin recent_go install "helm.sh/helm/v$major/cmd/helm@v$version" >&2
	fi
	printf 'export SEAWORTHY_HELM%s=%q\n' "$major" "$prefix/bin/helm"
done

prefix=$PWD/python-$PYTHON_CLIENT
if ! "$prefix/bin/python" -c 'import kubernetes' 2>/dev/null; then
	python3 -m venv --clear "$prefix" >&2
	"$prefix/bin/pip" install --quiet --disable-pip-version-check "kubernetes==$PYTHON_CLIENT" >&2
fi
printf 'export SEAWORTHY_PYTHON=%q\n' "$prefix/bin/python"
