# Coverage-guided fuzzing. A push only replays the committed corpora.
name: fuzz
on:
  schedule:
    - cron: "43 3 * * 4"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - run: .ci/fuzz 900
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: failing-inputs
          path: fuzz/artifacts
