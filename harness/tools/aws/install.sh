#!/usr/bin/env bash
# Installs the tools of `cargo run -p xtask -- aws` into a directory, about 2 GB.
# Needs micromamba, Python 3.15 and Node.js 26.
set -euo pipefail
folder=$(realpath --canonicalize-missing "${1:?usage: ./install.sh DIRECTORY}")
micromamba create --yes --prefix "$folder/conda" --channel conda-forge opentofu=1.11 terraform-provider-aws=6.46
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install 'moto[server]==5.2.7' awscli==1.46.3 botocore==1.45.14
# The simulator is under the AGPL. It is only a test tool, and is not part of a release.
npm install --prefix "$folder" @cloud-copilot/iam-simulate@0.1.173
