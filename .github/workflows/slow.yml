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
  RUSTUP_TOOLCHAIN: 1.100.1

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        script: [compat, package]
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

  soak:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    env:
      QUORATE_REQUIRE: root,cgroup,chromium,strace,replay
      # The job's own cgroup has processes, so its children get no memory controller.
      QUORATE_MIX_CGROUP: /sys/fs/cgroup
    steps:
      - uses: actions/checkout@v5
        with:
          # The counts are compared with a build of the last release.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal -c clippy,rustfmt
      # Mounts and cgroups need root.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run tools
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/soak

  # A program that uses the library ignores our lock file. Another project's mistake must not block
  # a release, so a tag skips this job.
  newest-dependencies:
    if: github.ref_type != 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    env:
      CARGO_INCREMENTAL: "0"
      CARGO_RESOLVER_INCOMPATIBLE_RUST_VERSIONS: allow
      RUSTUP_TOOLCHAIN: stable
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo update
      - run: cargo build --workspace --all-features
      - run: target/debug/quorate demo
      - run: cargo test --workspace --lib --test end_to_end -- --include-ignored
