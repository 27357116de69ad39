# Fresh seeds every night, as many as there is time for. Reports, records and logs of what failed are the artifact.
name: nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:
    inputs:
      minutes:
        description: Minutes of trials in each shard
        default: "120"
      seed:
        description: What the seeds follow from; the date if empty
        default: ""
      mutants:
        description: Minutes for mutants
        default: "45"

permissions:
  contents: read

concurrency: nightly

jobs:
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    outputs:
      seed: ${{ steps.seed.outputs.seed }}
    steps:
      - uses: actions/checkout@v4
      - name: Toolchain
        run: rustup toolchain install stable --profile minimal && rustup default stable
      - name: One seed for all shards
        id: seed
        env:
          # By way of the environment, so that what is typed in is an argument and never a command.
          SEED: ${{ inputs.seed }}
        run: echo "seed=${SEED:-$(date -u +%Y%m%d)}" >> "$GITHUB_OUTPUT"
      - name: Seeds that failed last night
        uses: actions/cache/restore@v4
        with:
          path: failing.toml
          key: failing-seeds-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: failing-seeds-
      - name: The testbed
        # An archive keeps the program executable.
        run: |
          cargo build --profile trial --bin seatrial
          touch failing.toml
          tar -cf testbed.tar failing.toml -C target/trial seatrial
      - uses: actions/upload-artifact@v4
        with:
          name: testbed
          path: testbed.tar
          retention-days: 30

  trials:
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 330
    strategy:
      fail-fast: false
      matrix:
        shard: [0, 1, 2, 3]
    env:
      SHARD: ${{ matrix.shard }}/${{ strategy.job-total }}
      SEED: ${{ needs.build.outputs.seed }}
      MINUTES: ${{ inputs.minutes || '120' }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: testbed
      - name: Trials
        run: |
          tar -xf testbed.tar
          ./seatrial nightly --minutes "$MINUTES" --seed "$SEED" --shard "$SHARD" --retry failing.toml --out shard
      - name: Trials of single parts
        if: ${{ !cancelled() }}
        run: |
          parts=$(find workloads/scenarios -name '*.toml' ! -name 'thousand-nodes.toml' | sort | paste -sd,)
          ./seatrial nightly --minutes 20 --seed "$SEED" --shard "$SHARD" --scenario "$parts" --out shard/parts
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: shard-${{ matrix.shard }}
          path: shard
          overwrite: true
          retention-days: 7

  report:
    needs: [build, trials]
    if: ${{ !cancelled() && needs.build.result == 'success' }}
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: testbed
      - uses: actions/download-artifact@v4
        with:
          pattern: shard-*
          path: shards
      - name: Merge
        run: tar -xf testbed.tar && ./seatrial merge shards/* --out nightly
      - name: Merge the trials of single parts
        if: ${{ !cancelled() }}
        run: ./seatrial merge shards/*/parts --out nightly/parts
      - name: Summary and failing seeds
        id: seeds
        if: ${{ !cancelled() }}
        run: |
          # A missing shard may not have retried last night's seeds, so they stay unless the merge was complete.
          if [ -f nightly/failing.toml ]; then : > failing.toml; fi
          find shards -path '*/failing.toml' -exec cat {} + >> failing.toml
          for page in nightly/summary.md nightly/*/summary.md; do
            if [ -f "$page" ]; then cat "$page" >> "$GITHUB_STEP_SUMMARY"; fi
          done
      - uses: actions/cache/save@v4
        if: ${{ !cancelled() && steps.seeds.outcome == 'success' }}
        with:
          path: failing.toml
          key: failing-seeds-${{ github.run_id }}-${{ github.run_attempt }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: nightly
          path: nightly
          overwrite: true
          retention-days: 30

  # Mutants need a build of their own, which every shard would repeat.
  mutants:
    needs: build
    if: inputs.mutants != '0'
    runs-on: ubuntu-latest
    timeout-minutes: 330
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: testbed
      - name: Toolchain
        run: rustup toolchain install stable --profile minimal && rustup default stable
      - name: A sample of the mutants
        env:
          SEED: ${{ needs.build.outputs.seed }}
          MINUTES: ${{ inputs.mutants || '45' }}
        run: |
          tar -xf testbed.tar
          ./seatrial nightly --minutes "$MINUTES" --seed "$SEED" --scenario store-5 --mutants 90
      - name: Summary
        if: ${{ !cancelled() }}
        run: cat target/nightly/summary.md >> "$GITHUB_STEP_SUMMARY"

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

  etcd:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: rust:1-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version-file: harness/bench/go.mod
          cache: false
      - name: Packages, kubectl and etcd
        # Servers must refuse Debian's etcd.
        run: |
          apt-get update -qq && apt-get install -qq --no-install-recommends e2fsprogs etcd-server iproute2 nftables
          curl -fsSLo /usr/local/bin/kubectl https://dl.k8s.io/release/v1.35.0/bin/linux/amd64/kubectl
          chmod +x /usr/local/bin/kubectl
          go build -C harness/bench -o "$PWD/target/bench/bin/etcd" go.etcd.io/etcd/server/v3
      - name: Tests on a real etcd
        run: harness/simetcd/real.sh target/bench/bin/etcd /usr/bin/etcd
      - name: Three members under faults
        if: ${{ !cancelled() }}
        env:
          SEED: ${{ inputs.seed }}
        run: cargo trial real --minutes 10 --seed "${SEED:-$(date -u +%Y%m%d)}" --etcd target/bench/bin/etcd --out target/nightly
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: etcd
          path: |
            target/etcd-*/*.log
            target/nightly
          retention-days: 30

  benchmark:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: rust:1-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/setup-go@v5
        with:
          go-version-file: harness/bench/go.mod
          cache: false
      - name: Format, vet and tests
        working-directory: harness/bench
        env:
          GOFLAGS: -buildvcs=false
        run: gofmt -l . | diff /dev/null - && go vet . && go test .
      - name: Packages and Kubernetes
        run: |
          apt-get update -qq
          apt-get install -qq --no-install-recommends iproute2
          harness/compare/kubernetes.sh install
      - name: Speed and memory beside Kubernetes
        run: |
          cargo benchmark >> "$GITHUB_STEP_SUMMARY"
          cargo benchmark nodes --nodes 300 >> "$GITHUB_STEP_SUMMARY"
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: benchmark
          path: |
            target/bench
            !target/bench/bin
          retention-days: 30

  kubernetes:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: rust:1-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/setup-go@v5
        with:
          go-version-file: harness/bench/go.mod
          cache: false
      - name: Packages, Kubernetes and etcd
        run: |
          apt-get update -qq
          apt-get install -qq --no-install-recommends containerd runc containernetworking-plugins iproute2 iptables nftables \
            busybox-static e2fsprogs haproxy
          programs=$(harness/compare/kubernetes.sh install)
          rm "$programs/etcd"
          go build -C harness/bench -o "$programs/etcd" go.etcd.io/etcd/server/v3
          # The five seeds whose alarms the docs explain take turns.
          echo "SEED=$(($(date -u +%-j) % 5 + 1))" >> "$GITHUB_ENV"
      - name: Kubernetes under faults
        # Kubernetes has races that violate safety (exit code 10). The job reports them without failing.
        run: |
          cargo trial real --minutes 3 --seed "$SEED" --system kubernetes --out target/nightly || {
            [ $? = 10 ] || exit 1
            echo "::warning::Kubernetes violated a guarantee; compare the job's summary with docs/judging-kubernetes.md"
            cargo trial real --judge target/nightly/*/record.json | sed 's/^/- /' >> "$GITHUB_STEP_SUMMARY"
          }
      - name: Seaworthy under the same faults, from outside
        if: ${{ !cancelled() }}
        run: cargo trial real --minutes 3 --seed "$SEED" --runtime containerd --outside --out target/nightly
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: kubernetes
          if-no-files-found: ignore
          path: |
            target/nightly/*/*.log
            target/nightly/*/record.json
            target/nightly/*/report.html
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
          iptables nftables iproute2 busybox-static debootstrap e2fsprogs qemu-system-x86 openssh-client buildah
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
      - name: A campaign as an Indexed Job
        if: always()
        run: cargo build --bin seaworthy --bin seatrial && harness/seatrial/tests/campaign.sh target/debug
      # With this seed the steps come first: faults are skipped while a host reboots.
      - name: Clock steps and hard reboots over SSH
        if: always()
        run: |
          cargo fetch
          cargo build --release --bin seaworthy && strip -o target/seaworthy target/release/seaworthy
          cargo run -p xtask -- hosts -- cargo test -p hosts -- --ignored
          cargo run -p xtask -- hosts -- cargo trial real --minutes 1 --seed 20 --outside --program target/seaworthy \
            --faults clock-offset,clock-steps,power-loss --hosts target/guest/hosts/hosts.toml --out target/nightly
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
