# shellcheck shell=bash
# Functions shared by the scripts in this directory. Sourcing it changes to the repository's root.

set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# The scripts run the binaries that they build, so they need to know where those are.
unset CARGO_TARGET_DIR CARGO_BUILD_TARGET_DIR

# shellcheck disable=SC2034
readonly releases=(
  0.1.0=b14a07e3ae08478de7a13e6e8ed6aba70d50b086
  0.1.1=6ea7d8f1d6d1e650cfec2acbd59a74e525057cda
  0.1.2=72cde43ef9e393a8201d93452c0d275086a3729f
  0.1.3=cf88657878656536bc73f6fbc970ea063a1fe9fa
  0.1.4=8859f2df8ef946704d44b57b215754f9e1a8cca3
  0.1.5=c52311673ad79acaad61fcee72f08fb4922eee3f
)

timings=""

# step NAME COMMAND...: runs a command under a heading and records how long it took.
step() {
  local name=$1 began=$SECONDS
  shift
  printf '\n== %s\n' "$name"
  "$@"
  timings+=$(printf '%6d s  %s' $((SECONDS - began)) "$name")$'\n'
}

print_timings() {
  printf '\n%s%6d s  total\n' "$timings" "$SECONDS"
}

fail() {
  printf '\n%s: %s\n' "$0" "$1" >&2
  exit 1
}

# start FUNCTION: runs a function in the background, to use the cores that waiting tests leave idle.
start() {
  mkdir -p target
  # A process group of its own lets the trap stop the job's children too.
  set -m
  "$1" </dev/null >"target/$1.log" 2>&1 &
  set +m
  started[$1]=$!
  trap 'kill -- "${started[@]/#/-}" 2>/dev/null || true' EXIT
}
declare -A started

# finish FUNCTION: waits for a started function, and prints its output.
finish() {
  local status=0
  wait "${started[$1]}" || status=$?
  unset "started[$1]"
  cat "target/$1.log"
  [[ $status == 0 ]] || fail "$1 failed"
}

# Runs a cargo command with clippy as the compiler. A separate `cargo clippy` would process every
# dependency a second time. The testkit needs the flag for exact replay.
with_lints() {
  RUSTFLAGS="-D warnings --cfg tokio_unstable" RUSTC_WORKSPACE_WRAPPER=clippy-driver "$@"
}

# both_tiers ARGUMENT...: runs `cargo test` with the slow tests too, and fails if no test has passed.
both_tiers() {
  local log separator=(--)
  if [[ " $* " == *" --no-run "* ]]; then
    cargo test "$@"
    return
  fi
  [[ " $* " != *" -- "* ]] || separator=()
  log=$(mktemp)
  cargo test "$@" "${separator[@]}" --include-ignored | tee "$log" || return
  grep -q '^test result: ok\. [1-9]' "$log" || fail "no test matches: cargo test $*"
  rm "$log"
}

# Runs tests of either tier on the build of .ci/run.
debug_test() {
  CARGO_INCREMENTAL=0 with_lints both_tiers --locked --workspace --features networks "$@"
}

# build_commit COMMIT: sets `built` to the commit's command, in that commit's release profile.
build_commit() {
  local commit directory
  commit=$(git rev-parse --verify --quiet --end-of-options "$1^{commit}") ||
    fail "this clone has no commit '$1'; if the clone is shallow, run: git fetch --unshallow"
  directory=$PWD/target/bench-against/$commit
  built=$directory/quorate
  [[ ! -x $built ]] || return 0
  mkdir -p "$directory/source"
  git archive "$commit" | tar -xf - -C "$directory/source"
  (cd "$directory/source" && cargo build --release --locked --bin quorate --target-dir target)
  # The rename keeps an interrupted run from leaving half a binary in the cache.
  mv "$directory/source/target/release/quorate" "$built"
  rm -rf "$directory/source"
}

# field NAME JSON: prints a scalar from one line of JSON.
field() {
  sed -E "s/.*\"$1\":([^,}]*).*/\1/" <<<"$2"
}

# demo BINARY ENTRIES [OPTION...]: runs the demo and checks its report.
demo() {
  local quorate=$1 entries=$2 json providers
  shift 2
  json=$("$quorate" demo --entries "$entries" --json "$@" | tail -n 1) ||
    fail "the demo failed: $json"
  printf '%s\n' "$json"
  [[ $(field ok "$json") == true ]] || fail "the demo reports a failure"
  [[ $(field digests_equal "$json") == true ]] || fail "the peers' digests differ"
  [[ $(field entries "$json") == "$entries" ]] || fail "the demo did not load $entries entries"
  [[ $(field writes_during_catch_up "$json") -gt 0 ]] || fail "no write during the catch-up"
  providers=${json#*\"providers\":[}
  providers=$(grep -o '"peer":' <<<"${providers%%]*}" | wc -l)
  [[ $providers -ge 3 ]] || fail "only $providers peer(s) served the snapshot; expected 3 or more"
}

# simulate BINARY SEEDS: runs a range of seeds and leaves the report in target/simulated.json.
# The report of a violation includes the command that replays it.
simulate() {
  local status=0
  "$1" simulate --nodes 5 --seeds "$2" --seconds 60 --json | tail -n 1 |
    tee target/simulated.json || status=$?
  [[ $status == 0 && $(field violations "$(<target/simulated.json)") == 0 ]] ||
    fail "the simulator failed or found a violation"
}
