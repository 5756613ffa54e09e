name: ci
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchain
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          cache-dependency-path: tests/*/go.sum
      - uses: mamba-org/setup-micromamba@v2
      - name: Allow the user namespaces of the operator's tests
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - name: Make room for the builds on the runner's disk
        run: sudo rm -rf /usr/local/lib/android
      - run: .ci/run
        env:
          # A runner's disk is small, and no later build would use these files.
          CARGO_INCREMENTAL: "0"
