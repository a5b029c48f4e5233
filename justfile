# Shortcuts; `just` alone lists them. Every command here also works without just.

alias sim := simulate

[private]
default:
    @just --list

# Build everything, incrementally
build:
    CARGO_INCREMENTAL="${CARGO_INCREMENTAL:-1}" cargo build --workspace --all-targets

# Run all tests, after an incremental build
test:
    CARGO_INCREMENTAL="${CARGO_INCREMENTAL:-1}" cargo test --workspace

# Run the fast checks: formatting, clippy, unit tests, house rules
quick:
    .ci/run quick

# Run the checks that every change must pass
ci:
    .ci/run

# Run the slow checks: 2,000 simulator seeds, coverage marks, planted bugs, the explorer, the backup model
soak:
    .ci/soak

# Check compatibility with every release: public API, routes, flags, stored data, rolling upgrade
compat *ARGS:
    .ci/compat {{ARGS}}

# Build the command from the packaged crates and run the demo
package *ARGS:
    .ci/package {{ARGS}}

# Build and try other platforms: `just cross musl aarch64 windows macos`
cross *TARGETS:
    .ci/cross {{TARGETS}}

# Write archives, a .deb and checksums to target/dist: `just dist musl windows`
dist *ARGS:
    .ci/dist {{ARGS}}

# Build, pack, test or bench the npm package that dials by key: `just by-key pack`
by-key STEP:
    .ci/by-key {{STEP}}

# Run clippy with warnings as errors
lint:
    cargo clippy --workspace --all-targets -- -D warnings

# Format all code
fmt:
    cargo fmt --all

# Build the API documentation in target/doc
doc:
    cargo doc --workspace --no-deps --lib

# Build the book in book/build (needs mdbook)
book:
    .ci/book

# Regenerate the pages that are made from program output
reference:
    QUORATE_WRITE_BOOK=1 cargo test --workspace --test cli -- --include-ignored book::
    QUORATE_WRITE_BOOK=1 cargo test --workspace --test transcripts -- --include-ignored bank::

# Rebuild the web pages that the crates embed (needs Node.js)
ui:
    npm --prefix ui ci
    npm --prefix ui run format
    npm --prefix ui run build

# Run the demo: five peers replicate, and a sixth catches up
demo *ARGS:
    cargo run --release -p quorate-cli -- demo {{ARGS}}

# Start a key-value peer; three terminals make a group
up *ARGS:
    cargo run --release -p quorate-cli -- up {{ARGS}}

# Run a client command: put, get, watch, status, ...
ask *ARGS:
    cargo run --release -p quorate-cli -- {{ARGS}}

# Start the chat example: `just chat ada`
chat NAME *ARGS:
    cargo run -p chat -- --name {{NAME}} {{ARGS}}

# Simulate clusters with faults, from a seed
simulate *ARGS:
    cargo run --release -p quorate-cli -- simulate {{ARGS}}

# Kill and restart durable peers under load: `just torture CYCLES=1000`
torture $QUORATE_TORTURE="CYCLES=25":
    cargo test --release -p quorate-cli --test cli -- --include-ignored torture::restarts

# Plant each known bug and measure how many seeds it takes to find
canaries *ARGS:
    cargo run --release -p quorate-sim --example canaries -- {{ARGS}} shrink=300 blind=2000

# Fuzz a target from fuzz/corpus: `just fuzz peer 600`
fuzz TARGET SECONDS="60":
    rustup run nightly rustc --version || rustup toolchain install nightly --profile minimal
    cargo fuzz --version || cargo install --locked cargo-fuzz
    mkdir -p fuzz/target/found/{{TARGET}}
    RUSTUP_TOOLCHAIN=nightly cargo fuzz run --sanitizer none {{TARGET}} fuzz/target/found/{{TARGET}} fuzz/corpus/{{TARGET}} -- -max_total_time={{SECONDS}}

# Run the benchmarks
bench *ARGS:
    cargo run --release --manifest-path bench/Cargo.toml -- {{ARGS}}

# Measure one component: `just bench-component tree_costs`
bench-component NAME *ARGS:
    cargo run --release --manifest-path bench/components/Cargo.toml --example {{NAME}} -- {{ARGS}}

# Measure each client's writes per second beside a plain HTTP loop (needs Python and Node.js)
bench-clients:
    .ci/clients bench

# Compare the command with that of a commit on five benchmark rows: `just bench-against b14a07e`
bench-against COMMIT *ARGS:
    .ci/bench-against {{COMMIT}} {{ARGS}}

# Count instructions, allocations and syncs (needs valgrind): `just bench-counts target/release/quorate`
bench-counts QUORATE *ARGS:
    cargo run --manifest-path bench/counts/Cargo.toml -- {{QUORATE}} {{ARGS}}

# Measure thin links and large groups (needs root): `just bench-links target/release/quorate`
bench-links QUORATE *ARGS:
    cargo run --release --manifest-path bench/links/Cargo.toml -- {{QUORATE}} {{ARGS}}

# Check advisories, licences and sources (needs cargo-deny)
deny:
    cargo deny check
