# Runs `cargo test` and `scripts/test` for each change, and the parts of `scripts/test release` with new seeds once a week
# and on request.
name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # The README's test command, for a user without root on a host that has only Rust and a linker.
  cargo-test:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container:
      image: rust:1.100-slim-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v7
      - run: useradd --create-home tester && chown -R tester .
      - run: runuser -u tester -- cargo test

  test:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    name: ${{ matrix.tests }}
    strategy:
      fail-fast: false
      matrix:
        # Together, these cover all tests of `scripts/test`.
        tests: [quick, basics agents, simulation]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # The tests install Debian's packages as root, and create network namespaces and mounts. The first process of the
    # container has to reap the orphans of scripts.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --sysctl net.ipv6.conf.all.disable_ipv6=0
    steps:
      - uses: actions/checkout@v7
      - name: Let root read the history of the checkout
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/cache@v6
        with:
          path: |
            /usr/local/cargo/registry
            ~/.cache/serf-test
            target
          key: test-${{ matrix.tests }}-${{ hashFiles('Cargo.lock', 'scripts/test-setup', '.github/workflows/test.yml') }}
          restore-keys: test-${{ matrix.tests }}-
      - run: scripts/test ${{ matrix.tests }}

  parts:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    uses: ./.github/workflows/parts.yml
    with:
      series: ${{ github.run_number }}
