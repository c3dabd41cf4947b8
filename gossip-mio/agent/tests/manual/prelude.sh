# shellcheck shell=bash
# Runs before the commands of a page. main.rs sets the variables.
set -eu
trap 'echo "failed: $BASH_COMMAND"' ERR
trap 'kill -9 $(jobs -p) 2>/dev/null || true' EXIT

# prints TEXT COMMAND...: retries the command until it succeeds and its output contains the text.
prints() {
  local text=$1 deadline=$((SECONDS + 60)) output
  shift
  until output=$("$@") && [[ $output == *"$text"* ]]; do
    if ((SECONDS > deadline)); then
      echo "$* printed '$output', expected '$text'"
      return 1
    fi
    sleep 0.2
  done
}

# exits CODE TEXT COMMAND...: like `prints`, for a command that ends with this exit code.
exits() { prints "$2" with_code "$1" "${@:3}"; }

with_code() {
  local code=0
  "${@:2}" 2>&1 || code=$?
  ((code == $1))
}

# runs_until TEXT COMMAND...: kills the command once it has printed the text.
runs_until() {
  local text=$1 output=$SCRATCH/output deadline
  shift
  # The deadline allows for compiling one program, but not its dependencies.
  [ "$MODE" != long ] || cargo build
  deadline=$((SECONDS + 180))
  : >"$output"
  "$@" >>"$output" &
  until grep -qF "$text" "$output"; do
    if ((SECONDS > deadline)) || ! kill -0 $!; then
      echo "$* printed '$(<"$output")', expected '$text'"
      return 1
    fi
    sleep 0.2
  done
  kill $!
}

# fails TEXT COMMAND...: the command must fail with the text, and so must its `Replay:` line.
fails() {
  local text=$1 command=${*:2} output
  for _ in original replay; do
    if output=$(eval "$command" 2>&1) || [[ $output != *"$text"* ]]; then
      echo "'$command' printed '$output', expected a failure with '$text'"
      return 1
    fi
    command=$(sed -n 's/^Replay: //p' <<<"$output")
  done
}

# link_agent DIRECTORY: stands in for a command that builds the agent there.
link_agent() { mkdir -p "$1" && ln -sf "$BUILT_AGENT" "$1/gossip"; }

link_checkout() { ln -s "${REPOSITORY#file://}" gossip; }

# Prints the libraries that this test was built with, which would take minutes to compile again.
built_libraries() (
  cd -P "${REPOSITORY#file://}" || exit
  unset CARGO_MANIFEST_DIR "${!CARGO_PKG_@}"
  build=(env cargo test --workspace --all-features)
  [[ $BUILD_CACHE != */optimised/tmp ]] || build=(.ci/long --)
  "${build[@]}" --test manual --no-run --message-format json |
    grep -oE '/[^"]*\.(rlib|so|dylib)"' | tr -d '"'
)

# run_linked RUSTC_FLAG ARGUMENT...: builds the current package against those libraries, and runs it.
run_linked() {
  local flags=("$1") source=src/main.rs name library
  [ -e $source ] || source=src/lib.rs
  for name in $(sed -nE '/^\[dependencies/,/^$/s/^([a-z-]+) = .*/\1/p' Cargo.toml | tr - _); do
    name=${name/gossip_conformance/conformance}
    library=$(grep -m1 "/lib$name-.*rlib$" "$SCRATCH/libraries")
    flags+=(--extern "$name=$library")
  done
  while read -r library; do flags+=("-Ldependency=${library%/*}"); done <"$SCRATCH/libraries"
  rustc --edition 2024 "${flags[@]}" $source -o program &&
    launch ./program "${@:2}"
}

# Replaces a subshell with the command, so that `$!` is the command's own process.
launch() {
  if ((BASH_SUBSHELL > 0)); then exec env "$@"; else env "$@"; fi
}

if [ "$MODE" = long ]; then
  export CARGO_INSTALL_ROOT=$SCRATCH CARGO_TARGET_DIR=$BUILD_CACHE/manual
  export CARGO_PROFILE_DEV_DEBUG=0
  # Cargo sets these for the test. The build script of ring would run again because of them.
  unset CARGO_MANIFEST_DIR "${!CARGO_PKG_@}"
elif [ "$MODE" = linked ]; then
  built_libraries >libraries
  export CARGO_TARGET_DIR=$SCRATCH/target
else
  export CARGO_TARGET_DIR=$SCRATCH/target
  git() { [ "$1" = clone ]; }
fi
PATH=$SCRATCH/bin:$PATH

cargo() {
  case "$MODE: $*" in
    # This is the command that is running.
    *": test --workspace --all-features") ;;
    # The quick test covers it.
    "linked: run "*" -- demo") link_agent "$CARGO_TARGET_DIR/debug" ;;
    "quick: run --all-features --bin gossip -- "*)
      link_agent "$CARGO_TARGET_DIR/debug"
      launch "$BUILT_AGENT" "${@:6}"
      ;;
    # With the `dev` profile, CI can supply the dependencies that it has already compiled.
    "long: install "*) launch nice -n 19 cargo "$@" --debug ;;
    # Builds yield to the tests with deadlines that CI runs meanwhile.
    "long: build") launch nice -n 19 cargo build ;;
    "linked: run" | "linked: run -- "*) run_linked --crate-type=bin "${@:3}" ;;
    "linked: test") run_linked --test ;;
    "linked: test "*" -- "*) run_linked --test "$2" "${@:4}" ;;
    long:* | "linked: new "* | "linked: add "*) launch cargo "$@" ;;
    *": install "*) link_agent "$SCRATCH/bin" ;;
    *": add "* | *": build") ;;
    *": new service") mkdir -p service/src ;;
    *": run -- "*) launch MANUAL_EXAMPLE=service "$BUILT_EXAMPLES" "${@:3}" ;;
    *)
      echo "prelude.sh has no quick equivalent of: cargo $*"
      return 1
      ;;
  esac
}
