# Runs each part of `scripts/test release` as a job of its own, and tests the RPM package in Rocky Linux. The other two
# workflows call this one.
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
    runs-on: ubuntu-24.04
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v7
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
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # The tests install Debian's packages as root, and create network namespaces and mounts. The first process of the
    # container has to reap the orphans of scripts. With cgroup v2, systemd cannot boot below the private cgroup of a
    # container.
    container:
      image: rust:1.100-bookworm
      options: --privileged --cgroupns=host --init --sysctl net.ipv6.conf.all.disable_ipv6=0
    env:
      SERF_SIM_SERIES: ${{ inputs.series }}
    steps:
      - uses: actions/checkout@v7
        with:
          # The tests beside the previous release build it from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Let root read the history of the checkout
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - uses: actions/cache@v6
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
        uses: actions/upload-artifact@v7
        with:
          name: fuzz-artifacts
          path: tests/fuzz/artifacts

  # The part `packages` runs the same script with Debian's rpm. This job adds dnf, and Red Hat's rpm and systemd.
  rocky:
    name: Rocky Linux ${{ matrix.release }}
    strategy:
      fail-fast: false
      matrix:
        release: [8, 9, 10]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    env:
      # The same compiler as in the other jobs.
      RUSTUP_TOOLCHAIN: 1.100.1
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install --profile minimal "$RUSTUP_TOOLCHAIN"
      - run: sudo apt-get update && sudo apt-get install --yes rpm
      - name: Build the package, and a later version of it
        run: |
          scripts/package x86_64
          tests/packages/rebuild target/package/serf-*-x86_64-linux.tar.gz 99.0.0 target/later
      # The key `container` would not do, because systemd has to be the first process.
      - name: Boot Rocky Linux
        run: |
          docker run --detach --name=rocky --privileged --volume="$PWD:/source:ro" --workdir=/source \
            rockylinux/rockylinux:${{ matrix.release }}-ubi-init
          timeout 60 sh -c 'until docker exec rocky systemctl is-active multi-user.target; do sleep 1; done'
          docker exec rocky dnf install --assumeyes findutils gzip tar
      - name: Install, upgrade, downgrade and remove the package
        run: |
          address=$(docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' rocky)
          docker exec rocky tests/packages/rpm-host target/package/*.rpm target/later/target/package/*.rpm \
            target/package/*.tar.gz "$address"
      - if: failure()
        run: docker exec rocky journalctl --no-pager --lines=200
