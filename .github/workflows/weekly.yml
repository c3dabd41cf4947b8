# The checks that take too long for every push.
name: weekly
on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  full:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: ./.github/actions/rust
      - run: sudo apt-get update && sudo apt-get install -y --no-install-recommends nftables prometheus qemu-system-arm strace
      - run: sudo systemctl disable --now prometheus
      # By default, Ubuntu lets ordinary users neither use namespaces nor attach strace.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0 kernel.yama.ptrace_scope=0
      - run: .ci/run --full --keep-going
        env:
          CI_REQUIRES: >-
            ipv6 mount namespaces ptrace strace thumbv7m-none-eabi x86_64-pc-windows-msvc
            aarch64-apple-darwin wasm32-unknown-unknown x86_64-unknown-linux-musl
  swarm:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        flags: ["", --encrypt, --fleet, --fleet --encrypt, --steady --encrypt]
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - run: cargo build --locked --profile checked -p gossip-conformance --features encryption --bin simulate
      # Each run sweeps a new range, and prints it. If a seed hangs, `timeout` makes the sweep name it.
      - run: timeout 40m target/checked/simulate swarm --sweep 30m ${{ matrix.flags }}
  volume:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        flags: ["", --encrypt]
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - run: cargo build --locked --release -p gossip-conformance --features encryption --bin simulate
      # Each run draws a new seed, and prints it.
      - run: target/release/simulate volume ${{ matrix.flags }}
  mutations:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      # Each run draws another sample. The same seed replays it.
      - run: cargo run --locked -p gossip-conformance --bin faults -- --sample 40 --seed ${{ github.run_number }}
  features:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - run: .ci/features --apart
  lowest-versions:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - run: .ci/lowest-versions
  map:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - run: cargo build --locked --profile checked -p gossip-conformance --bin map
      # Each run draws new seeds.
      - run: target/checked/map --seed $((GITHUB_RUN_NUMBER * 100000)) --schedules 100000
  seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      # Each run repeats the simulated tests with other draws. A failed test prints the offset.
      - run: GOSSIP_SEED_OFFSET=$GITHUB_RUN_ID .ci/run --keep-going quick-tests simulations swarm
