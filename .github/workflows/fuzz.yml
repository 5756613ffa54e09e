name: fuzz
on:
  schedule:
    - cron: "17 2 * * 2,5"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchain
      # Each run goes on from the inputs of the last one. GitHub drops a cache after seven idle
      # days, so the workflow runs more often than that.
      - uses: actions/cache@v4
        with:
          path: ~/.cache/tenure/fuzz-corpus
          key: fuzz-corpus-${{ github.run_id }}
          restore-keys: fuzz-corpus-
      - run: make fuzz
      - name: Keep the input that failed
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: fuzz-artifacts
          path: fuzz/artifacts
