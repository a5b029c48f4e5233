# Builds the files of a release with .ci/dist when a tag such as v1.2.3 is pushed, and attaches them
# to a draft release, which a maintainer publishes.
#
# This workflow has not run. Only actionlint has checked it.

name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: 1.100.1

defaults:
  run:
    shell: bash

jobs:
  slow:
    uses: ./.github/workflows/slow.yml

  build:
    strategy:
      matrix:
        include:
          - { os: ubuntu-24.04, targets: musl windows }
          - { os: ubuntu-24.04-arm, targets: musl }
          - { os: macos-15, targets: macos }
    runs-on: ${{ matrix.os }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - name: Check that the tag is the version
        run: |
          id=$(cargo pkgid --package quorate-cli)
          if [[ v${id##*[#@]} != "$GITHUB_REF_NAME" ]]; then
            echo "the tag $GITHUB_REF_NAME does not match the version ${id##*[#@]}" >&2
            exit 1
          fi
      - name: Install GNU's tools
        if: runner.os == 'macOS'
        run: |
          brew install bash coreutils gnu-sed gnu-tar
          for formula in coreutils gnu-sed gnu-tar; do
            echo "$(brew --prefix "$formula")/libexec/gnubin" >>"$GITHUB_PATH"
          done
      - run: .ci/dist ${{ matrix.targets }}
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.os }}
          path: target/dist/quorate*
          if-no-files-found: error

  by-key:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal -c clippy,rustfmt
      - run: .ci/by-key pack
      - uses: actions/upload-artifact@v4
        with:
          name: by-key
          path: target/by-key/quorate-by-key-*.tgz
          if-no-files-found: error

  # The only job that may write runs none of the repository's code.
  draft:
    needs: [build, by-key, slow]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - run: sha256sum quorate* >SHA256SUMS
      - run: >-
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md."
          quorate* SHA256SUMS
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
