# Runs each part of `scripts/test release` as a job of its own. The other two workflows call this one.
name: parts

on:
  workflow_call:
    inputs:
      series:
        description: Number that selects the seeds of the random simulations. The usual seeds have the number 0.
        type: string
        default: "0"

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-latest
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v6
      - id: list
        run: |
          names=$(scripts/test release --list)
          echo "parts=$(jq --null-input --raw-input --compact-output '[inputs]' <<< "$names")" >> "$GITHUB_OUTPUT"

  part:
    name: ${{ matrix.part }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    runs-on: ubuntu-latest
    timeout-minutes: 60
    # The tests install Debian's packages as root, and create network namespaces and mounts. The first process of the
    # container has to reap the orphans of scripts.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --sysctl net.ipv6.conf.all.disable_ipv6=0
    env:
      SERF_SIM_SERIES: ${{ inputs.series }}
    steps:
      - uses: actions/checkout@v6
        with:
          # The tests beside earlier releases build them from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Let root read the history of the checkout
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - uses: actions/cache@v5
        with:
          # The packages and the systems in which they are installed are created again by each run.
          path: |
            /usr/local/cargo/registry
            ~/.cache/serf-test
            target/*
            !target/package*
          key: ${{ matrix.part }}-${{ hashFiles('Cargo.lock', 'scripts/released', 'scripts/test-setup', '.github/workflows/parts.yml') }}
          restore-keys: ${{ matrix.part }}-
      - run: scripts/test release ${{ matrix.part }}
      - name: Keep the inputs with which the fuzzer has found a fault
        if: failure() && matrix.part == 'fuzz'
        uses: actions/upload-artifact@v6
        with:
          name: fuzz-artifacts
          path: tests/fuzz/artifacts
