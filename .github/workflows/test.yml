# Runs `scripts/test` for each change, and `scripts/test release` once a week and on request.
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
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    # The tests install Debian's packages as root, and create network namespaces and mounts. The first process of the
    # container has to reap the orphans of scripts.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --sysctl net.ipv6.conf.all.disable_ipv6=0
    steps:
      - uses: actions/checkout@v4
        with:
          # The tests beside earlier releases build them from the history.
          fetch-depth: 0
      - name: Let root read the history of the checkout
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - if: github.event_name == 'push' || github.event_name == 'pull_request'
        run: scripts/test
      - if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        run: |
          rustup toolchain install --profile minimal "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
          scripts/test release
