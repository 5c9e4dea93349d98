# Runs scripts/check on every change, and --full each week or on request. For a tag vVERSION it also builds and tests the
# packages, and stores them with their checksums as the artifact `packages`. It publishes nothing and uses no secrets.
name: check

on:
  push:
    branches: [main]
    tags: ["v[0-9]*"]
  pull_request:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      jobs: ${{ steps.plan.outputs.jobs }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # A hosted job ends after 6 hours, so each step of --full is a job. `test` alone may take longer, so four jobs
      # share its seeds. Each starts at a random one.
      - name: List the jobs
        id: plan
        run: |
          case $GITHUB_EVENT_NAME/$GITHUB_REF_TYPE in
            schedule/* | workflow_dispatch/*) steps=$(scripts/check --list) ;;
            push/tag) steps=$(printf '%s\n' default packages) ;;
            *) steps=default ;;
          esac
          jobs=$(jq -cnR '[{step: inputs} | if .step == "test" then . + {seeds: "5x", part: range(1; 5)} else . end]' <<<"$steps")
          echo "jobs=$jobs" >>"$GITHUB_OUTPUT"

  check:
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        include: ${{ fromJSON(needs.plan.outputs.jobs) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The check installs Debian 12's packages, and only as root. Its tests need io_uring, loop devices, network namespaces
    # and containers, which an unprivileged container denies.
    container:
      image: rust:1-bookworm
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      # Debian's Python, Java, Go and Node.js are too old.
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: actions/setup-go@v6
        with:
          go-version-file: scripts/lib/etcd/go.mod
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      # For the S3 server of the step `tiered`.
      - uses: mamba-org/setup-micromamba@v2
        if: matrix.step == 'default' || matrix.step == 'tiered'
        with:
          init-shell: none
      - name: Prepare the system
        run: |
          git config --system --add safe.directory '*'
          apt-get update
          apt-get install -y --no-install-recommends iproute2 kcat procps zstd
          rustup toolchain install

      - name: Compare the tag with the version
        if: github.ref_type == 'tag'
        run: |
          version=$(cargo pkgid --locked -p thalweg-server | sed 's/.*[#@]//')
          [ "$GITHUB_REF_NAME" = "v$version" ] || { echo "The tag is $GITHUB_REF_NAME, but Cargo.toml has $version."; exit 1; }

      - name: Build the server of the previous release
        if: matrix.step == 'upgrade'
        run: |
          # Version 0.4.0 has no tag.
          release=$(git describe --tags --abbrev=0 --match 'v[0-9]*' HEAD^ || echo 527d1bfc)
          git worktree add --detach "$RUNNER_TEMP/older" "$release"
          cd "$RUNNER_TEMP/older"
          rustup toolchain install
          cargo build --locked --release --bin thalweg-server
          echo "THALWEG_OLDER_SERVER=$PWD/target/release/thalweg-server" >>"$GITHUB_ENV"

      - if: matrix.step == 'default'
        run: .ci/run
      - if: matrix.step != 'default'
        run: scripts/check --full "$STEP"
        env:
          STEP: ${{ matrix.step }}
          THALWEG_SEEDS: ${{ matrix.seeds }}

      - name: Compute the checksums
        if: matrix.step == 'packages' && github.ref_type == 'tag'
        working-directory: target/package
        run: sha256sum thalweg* seccomp.json | tee SHA256SUMS
      - uses: actions/upload-artifact@v6
        if: matrix.step == 'packages' && github.ref_type == 'tag'
        with:
          name: packages
          path: target/package
          if-no-files-found: error
      - uses: actions/upload-artifact@v6
        if: failure()
        with:
          name: logs-${{ matrix.step }}${{ matrix.part }}-${{ github.run_attempt }}
          path: |
            target/check/*.log
            tests/fuzz/artifacts
