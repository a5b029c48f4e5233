# Runs the slow checks every night, and for each release.
#
# This workflow has not run. Only actionlint has checked it.

name: Slow checks

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: 1.95.0

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        script: [compat, package, soak]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          # .ci/compat builds the releases from their commits.
          fetch-depth: 0
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: .ci/${{ matrix.script }}
