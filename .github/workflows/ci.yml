# The Linux checks are in .ci/run, so that they can also be run locally.
name: ci
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # .ci/compat builds the last release from the history.
          fetch-depth: 0
      - uses: ./.github/actions/rust
      - uses: actions/cache@v6
        with:
          path: |
            ~/.cargo/bin
            ~/.cargo/registry/index
            ~/.cargo/registry/cache
            target
          key: ${{ runner.os }}-${{ hashFiles('**/Cargo.lock', '.ci/run', '.ci/releases', '.github/actions/rust/*') }}
          restore-keys: ${{ runner.os }}-
      # .ci/run installs system packages only when it runs as root.
      - run: sudo apt-get update && sudo apt-get install -y --no-install-recommends nftables prometheus qemu-system-arm strace
      # The tests start their own Prometheus.
      - run: sudo systemctl disable --now prometheus
      # By default, Ubuntu lets ordinary users neither use namespaces nor attach strace.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0 kernel.yama.ptrace_scope=0
      - run: bash .ci/run
        env:
          CI_REQUIRES: chromium fibmatch ipv6 mount namespaces ptrace strace thumbv7m-none-eabi
  # These share no build with the job above, so they run beside it.
  configurations:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - run: .ci/run --keep-going msrv windows minimal-core-tests
        env:
          CI_REQUIRES: x86_64-pc-windows-msvc
      # The README's figures beside chitchat come from this separate workspace.
      - run: cargo check --locked --manifest-path conformance/benches/peers/Cargo.toml
        if: ${{ !cancelled() }}
  platforms:
    strategy:
      fail-fast: false
      matrix:
        os: [windows-2025, macos-26]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - run: cargo test --locked -p gossip-mio -p gossip-agent --all-features --no-fail-fast --bin gossip --test cli --test conformance
      - run: cargo test --locked -p gossip-net -p gossip-store --all-features --no-fail-fast --lib
        if: ${{ !cancelled() }}
