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

# Replaces a subshell with the command, so that `$!` is the command's own process.
launch() {
  if ((BASH_SUBSHELL > 0)); then exec env "$@"; else env "$@"; fi
}

if [ "$MODE" = long ]; then
  export CARGO_INSTALL_ROOT=$SCRATCH CARGO_TARGET_DIR=$BUILD_CACHE/manual
  export CARGO_PROFILE_DEV_DEBUG=0
  # Cargo sets these for the test. The build script of ring would run again because of them.
  unset CARGO_MANIFEST_DIR "${!CARGO_PKG_@}"
  PATH=$SCRATCH/bin:$PATH
else
  PATH=$(dirname "$BUILT_AGENT"):$PATH
  git() { [ "$1" = clone ]; }
fi

cargo() {
  case "$MODE: $*" in
    # This is the command that is running.
    *": test --workspace --all-features") ;;
    *": run -p gossip-mio --features cli -- "*) launch "$BUILT_AGENT" "${@:7}" ;;
    *": run -p gossip-mio --example join -- "*) launch MANUAL_EXAMPLE=join "$BUILT_EXAMPLES" "${@:7}" ;;
    # With the `dev` profile, CI can supply the dependencies that it has already compiled.
    "long: install "*) launch nice -n 19 cargo "$@" --debug ;;
    # Builds yield to the tests with deadlines that CI runs meanwhile.
    "long: build") launch nice -n 19 cargo build ;;
    long:*) launch cargo "$@" ;;
    *": install "* | *": add "* | *": build") ;;
    *": new service") mkdir -p service/src ;;
    *": run -- "*) launch MANUAL_EXAMPLE=service "$BUILT_EXAMPLES" "${@:3}" ;;
    *)
      echo "prelude.sh has no quick equivalent of: cargo $*"
      return 1
      ;;
  esac
}
