# shellcheck shell=bash
# The targets of .ci/cross and .ci/dist: their toolchains and builds. Both scripts build through
# `build`, so they share the static release binary.
#
# QUORATE_BINARY_MUSL, QUORATE_BINARY_WINDOWS and so on name a binary to use instead of a build.

# shellcheck source=.ci/common.sh
source "$(dirname "${BASH_SOURCE[0]}")/common.sh"

# triple TARGET: prints Rust's name for a target.
triple() {
  case $1 in
    musl) echo "$(uname -m)-unknown-linux-musl" ;;
    aarch64) echo aarch64-unknown-linux-gnu ;;
    windows) echo x86_64-pc-windows-gnu ;;
    macos) echo aarch64-apple-darwin ;;
  esac
}

# packages NAME...: installs the Debian packages that are missing.
packages() {
  local name missing=() apt=(env DEBIAN_FRONTEND=noninteractive apt-get -qq)
  for name in "$@"; do
    [[ $(dpkg-query --show --showformat '${db:Status-Status}' "$name" 2>&1) == installed ]] ||
      missing+=("$name")
  done
  [[ ${#missing[@]} != 0 ]] || return 0
  [[ $EUID == 0 ]] || apt=(sudo --non-interactive "${apt[@]}")
  { "${apt[@]}" update && "${apt[@]}" install --no-install-recommends "${missing[@]}"; } ||
    fail "apt-get could not install ${missing[*]}; install that yourself and run this again"
}

# toolchain TARGET: installs the target's standard library and C compiler.
toolchain() {
  local triple
  triple=$(triple "$1")
  [[ -d $(rustc --print target-libdir --target "$triple") ]] || rustup target add "$triple" ||
    fail "rustup could not add the target $triple"
  case $1 in
    musl) packages gcc libc6-dev musl-tools ;;
    aarch64) packages gcc libc6-dev gcc-aarch64-linux-gnu libc6-dev-arm64-cross ;;
    windows) packages gcc libc6-dev gcc-mingw-w64-x86-64-win32 ;;
  esac
}

# binary TARGET PROFILE: prints the absolute path of the binary that `build` makes.
binary() {
  local given=QUORATE_BINARY_${1^^} file=quorate
  [[ $1 != windows ]] || file=quorate.exe
  realpath --canonicalize-missing "${!given:-target/$(triple "$1")/$2/$file}"
}

# build TARGET PROFILE
build() {
  local given=QUORATE_BINARY_${1^^}
  if [[ -n ${!given:-} ]]; then
    [[ -f ${!given} ]] || fail "$given names ${!given}, which is not a file"
    echo "not built: $given names ${!given}"
    return
  fi
  # Only published binaries get LTO, because it would slow down every `cargo install`.
  local -x CARGO_PROFILE_RELEASE_LTO=thin
  # iroh also builds a DLL that exports nothing. GNU ld then exports every symbol, and an
  # unoptimized build has more than the 65,535 that a DLL may have.
  CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUSTFLAGS="-C link-arg=-Wl,--exclude-all-symbols" \
    CARGO_INCREMENTAL=0 CC_aarch64_unknown_linux_musl=musl-gcc \
    CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc \
    cargo build --locked --package quorate-cli --profile "$2" --target "$(triple "$1")"
}
