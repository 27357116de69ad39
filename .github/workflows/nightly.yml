# Fresh seeds every night, as many as there is time for. Reports, records and logs of what failed are the artifact.
name: nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:
    inputs:
      minutes:
        description: Minutes of trials
        default: "120"
      seed:
        description: What the seeds follow from; the date if empty
        default: ""
      mutants:
        description: Percent of the time for mutants
        default: "25"

permissions:
  contents: read

concurrency: nightly

jobs:
  trials:
    runs-on: ubuntu-latest
    # The build, the trials, and those that are under way at the end.
    timeout-minutes: 330
    steps:
      - uses: actions/checkout@v4
      - name: Toolchain
        run: rustup toolchain install stable --profile minimal && rustup default stable
      - name: Trials
        env:
          # By way of the environment, so that what is typed in is an argument and never a command.
          MINUTES: ${{ inputs.minutes || '120' }}
          SEED: ${{ inputs.seed }}
          MUTANTS: ${{ inputs.mutants || '25' }}
        run: >
          cargo trial-optimised nightly --minutes "$MINUTES" --seed "${SEED:-$(date -u +%Y%m%d)}" --mutants "$MUTANTS"
          --out target/nightly
      - name: Trials of single parts
        if: always()
        run: |
          parts=$(find workloads/scenarios -name '*.toml' ! -name 'thousand-nodes.toml' | sort | paste -sd,)
          cargo trial-optimised nightly --minutes 20 --seed "$(date -u +%Y%m%d)" --scenario "$parts" --out target/nightly/parts
      - name: Summary
        if: always()
        run: |
          for page in target/nightly/summary.md target/nightly/*/summary.md; do
            # What the canary's page tells is that it failed, as it must.
            case "$page" in */canary/*) continue ;; esac
            if [ -f "$page" ]; then cat "$page" >> "$GITHUB_STEP_SUMMARY"; fi
          done
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: nightly
          path: target/nightly
          if-no-files-found: warn
          retention-days: 30

  determinism:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - name: Toolchain
        run: rustup toolchain install stable --profile minimal && rustup default stable
      - name: The quick and the optimised build
        run: |
          cargo trial determinism --scenario store --seeds 5
          cargo trial determinism --scenario squall --seeds 3
          cargo trial determinism --scenario cloud --seeds 2
          cargo trial determinism --scenario scripts --seeds 30
      - name: Trials in the simulated cloud
        run: cargo trial run --scenario cloud --seeds 200

  properties:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - name: Toolchain
        run: rustup toolchain install stable --profile minimal && rustup default stable
      - name: Tests with a fresh seed for properties, and examples in the documentation
        env:
          SEED: ${{ inputs.seed }}
        run: |
          export PROPTEST_RNG_SEED="${SEED:-$(date -u +%Y%m%d)}"
          echo "To repeat: PROPTEST_RNG_SEED=$PROPTEST_RNG_SEED cargo test"
          # Without CI, tests that need root are skipped.
          env -u CI cargo test --no-fail-fast

  fuzz:
    runs-on: ubuntu-latest
    timeout-minutes: 100
    steps:
      - uses: actions/checkout@v4
      - name: Toolchain
        run: rustup toolchain install stable --profile minimal && rustup default stable
      - name: Mutated inputs for each parser
        env:
          SEED: ${{ inputs.seed }}
        run: cargo fuzz-parsers --seconds 600 --seed "${SEED:-$(date -u +%Y%m%d)}"
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: fuzz
          path: target/fuzz
          retention-days: 30

  operators:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - name: Toolchain
        run: rustup toolchain install stable --profile minimal && rustup default stable
      - name: Trials of operators
        run: cargo test --profile trial -p operator -p replicated

  clients:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version-file: cluster/seaworthy/tests/clients/controller-runtime/go.mod
          cache: false
      - name: Toolchain
        run: rustup toolchain install stable --profile minimal && rustup default stable
      # The runner has kubectl and openssl.
      - name: Operators on controller-runtime and kube-rs
        run: cargo test -p seaworthy --test kubectl -- --ignored

  compare:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container:
      image: rust:1-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - name: Packages and Kubernetes
        run: |
          apt-get update -qq
          apt-get install -qq --no-install-recommends containerd runc containernetworking-plugins iproute2 iptables nftables \
            busybox-static python3-yaml
          harness/compare/kubernetes.sh install
      - name: Seaworthy beside Kubernetes
        env:
          SEED: ${{ inputs.seed }}
        run: cargo compare --seed "${SEED:-$(date -u +%Y%m%d)000}"
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: compare
          path: |
            target/compare/**/*.log
            target/compare/*/recordings.bin
          retention-days: 30

  upgrade:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - name: Toolchain
        run: rustup toolchain install stable --profile minimal && rustup default stable
      - name: The last release
        run: |
          git worktree add "$RUNNER_TEMP/old" 083b69a
          cd "$RUNNER_TEMP/old" && cargo build --locked --release -p seaworthy
      - name: A rolling upgrade under load
        run: |
          export SEAWORTHY_OLD="$RUNNER_TEMP/old/target/release/seaworthy"
          cargo test -p seaworthy --test integration -- --ignored --nocapture upgrade::

  nodes:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    # Debian, with the packages that the tests of real nodes are made of. Containers and mounts need its privileges.
    container:
      image: rust:1-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v4
      - name: Packages
        run: >
          apt-get update -qq && apt-get install -qq --no-install-recommends containerd runc containernetworking-plugins
          iptables nftables iproute2 busybox-static debootstrap e2fsprogs qemu-system-x86
      - name: kubectl
        run: |
          curl -fsSLo /usr/local/bin/kubectl https://dl.k8s.io/release/v1.35.0/bin/linux/amd64/kubectl
          chmod +x /usr/local/bin/kubectl
      - name: Real containers under fire
        run: cargo trial real --minutes 10 --runtime containerd --out target/nightly
      - name: A machine with systemd that reboots
        if: always()
        run: cargo run -p xtask -- guest
      - name: A machine that loses its power
        if: always()
        run: cargo run -p xtask -- guest --power-cut
      - name: New machines that become a cluster
        if: always()
        run: cargo run -p xtask -- first-boot
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: nodes
          path: target/nightly
          if-no-files-found: ignore
          retention-days: 30

  aws:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: rust:1-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
      - name: Tools
        run: |
          apt-get update -qq
          apt-get install -qq --no-install-recommends debootstrap e2fsprogs iproute2 python3-venv qemu-system-x86
          curl -fsSLo /usr/local/bin/kubectl https://dl.k8s.io/release/v1.35.0/bin/linux/amd64/kubectl
          chmod +x /usr/local/bin/kubectl
          harness/aws/install.sh target/aws-tools
      - name: The module and the program against a mock of AWS
        run: cargo run -p xtask -- aws --machines
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: aws
          path: target/aws/*.log
          retention-days: 30
