#!/usr/bin/env bash
# Installs Helm 3, Helm 4 and the Python client in a directory, unless they are there, and prints the variables by which the
# tests find them:
#
#   eval "$(cluster/seaworthy/tests/clients/install.sh target/clients)"
#   cargo test -p seaworthy --test kubectl -- helm python
#
# Needs micromamba or Go, and python3 with its module venv.
set -euo pipefail
HELM=(3.19.0 4.2.0)
PYTHON_CLIENT=35.0.0

mkdir -p "${1:?usage: install.sh DIRECTORY}"
cd "$1"
for version in "${HELM[@]}"; do
	major=${version%%.*}
	prefix=$PWD/helm-$version
	if [ -x "$prefix/bin/helm" ]; then
		:
	elif command -v micromamba >/dev/null; then
		micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "kubernetes-helm=$version" >&2
	else
		GOBIN=$prefix/bin go install "helm.sh/helm/v$major/cmd/helm@v$version" >&2
	fi
	printf 'export SEAWORTHY_HELM%s=%q\n' "$major" "$prefix/bin/helm"
done

prefix=$PWD/python-$PYTHON_CLIENT
if ! "$prefix/bin/python" -c 'import kubernetes' 2>/dev/null; then
	python3 -m venv --clear "$prefix" >&2
	"$prefix/bin/pip" install --quiet --disable-pip-version-check "kubernetes==$PYTHON_CLIENT" >&2
fi
printf 'export SEAWORTHY_PYTHON=%q\n' "$prefix/bin/python"
