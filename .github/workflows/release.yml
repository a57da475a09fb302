# Runs the release tests for a version tag. If all parts pass, builds the packages and attaches them with their checksums
# to the release.
name: release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  parts:
    uses: ./.github/workflows/parts.yml

  packages:
    needs: parts
    permissions:
      contents: write
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    env:
      # The same compiler as in the tests.
      RUSTUP_TOOLCHAIN: 1.100.1
    steps:
      - uses: actions/checkout@v7
        with:
          # Only the upload gets the token, not the build scripts of the dependencies.
          persist-credentials: false
      - run: rustup toolchain install --profile minimal "$RUSTUP_TOOLCHAIN"
      - run: sudo apt-get update && sudo apt-get install --yes rpm
      - run: scripts/publish build "$GITHUB_REF_NAME"
      - run: scripts/publish upload "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
