#!/usr/bin/env bash
# Checks all Python of the project with ruff and mypy, which it installs below target/.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
TOOLS=(ruff==0.17.8 mypy==2.5.0 types-PyYAML==6.0.12.20261230)

venv=target/python-lints
wanted="$PWD $(python3 --version) ${TOOLS[*]}"
if [ "$(cat $venv/installed 2>/dev/null)" != "$wanted" ]; then
	python3 -m venv --clear $venv || { echo "error: this needs Python 3.15 with its module venv" >&2; exit 1; }
	$venv/bin/pip install --quiet --disable-pip-version-check "${TOOLS[@]}"
	echo "$wanted" >$venv/installed
fi

status=0
$venv/bin/ruff check || status=1
# Scripts in different directories can have the same name.
while read -r directory; do
	$venv/bin/mypy --no-error-summary "$directory"/*.py || status=1
done < <($venv/bin/ruff check --show-files | sed -n 's|/[^/]*\.py$||p' | sort -u)
exit $status
