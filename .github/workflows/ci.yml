# Checks every change on Linux, macOS and Windows.
#
# This workflow has not run. Only actionlint has checked it.

name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  CARGO_INCREMENTAL: "0"
  # A newer clippy has new lints, which would fail unrelated changes.
  RUSTUP_TOOLCHAIN: 1.100.1

defaults:
  run:
    shell: bash

jobs:
  linux:
    strategy:
      fail-fast: false
      matrix:
        stages: [lints benchmarks, tests, clients]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal -c clippy,rustfmt
      # Many tests need root.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run ${{ matrix.stages }}

  # Most integration tests need Linux. The four crates without I/O are tested here, and the demo
  # runs real peers.
  portable:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-15, windows-2025]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 120
    steps:
      # The tests compare files byte by byte.
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal -c clippy
      - name: Clippy
        run: |
          crates=()
          for path in crates/*; do crates+=("--package=${path#crates/}"); done
          cargo clippy --locked "${crates[@]}" --all-features -- -D warnings
      - name: Unit tests of the crates without I/O
        run: >-
          cargo test --locked --lib -p quorate-core -p quorate-state -p quorate-store -p quorate-sim
      - name: Build
        run: cargo build --locked --package quorate-cli
      - name: Demo
        run: target/debug/quorate demo
      - name: Simulator
        run: target/debug/quorate simulate --nodes 5 --seeds 0..100 --seconds 60
