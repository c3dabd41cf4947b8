# A version tag publishes the crates and attaches the agent binaries to a GitHub release.
# Every step can be repeated.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - run: .ci/release --tag "$GITHUB_REF_NAME"
      # For its copyright notice.
      - run: sudo apt-get update && sudo apt-get install -y --no-install-recommends musl
      - run: .ci/release
      - run: .ci/binaries
      - run: .ci/publish
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
      - run: |
          gh release view "$GITHUB_REF_NAME" >/dev/null ||
            .ci/release --notes | gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file -
          gh release upload "$GITHUB_REF_NAME" --clobber target/binaries/*
          gh release edit "$GITHUB_REF_NAME" --draft=false
        env:
          GH_TOKEN: ${{ github.token }}
