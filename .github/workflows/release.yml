# A version tag publishes the crates and attaches the agent binaries to a GitHub release.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
jobs:
  release:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: .ci/release
      - run: .ci/binaries
      - run: cargo publish --workspace --locked
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
      - run: .ci/release --notes | gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file - target/binaries/*
        env:
          GH_TOKEN: ${{ github.token }}
