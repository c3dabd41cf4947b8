# A new compiler can add lints or grow the firmware, so the version changes only with a commit.
# Raise the versions of the tools that the workflows install with it.
name: rust
description: Selects the compiler of all workflows
runs:
  using: composite
  steps:
    - shell: bash
      env:
        VERSION: 1.100.1
      run: |
        rustup toolchain install "$VERSION" --profile minimal --component clippy,rustfmt --no-self-update
        rustup default "$VERSION"
