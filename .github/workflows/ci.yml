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
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchain
      - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16 # v6.5.0
        with:
          go-version: "1.26"
          cache-dependency-path: tests/*/go.sum
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
      - name: Allow the user namespaces of the operator's tests
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - name: Make room for the builds on the runner's disk
        run: sudo rm -rf /usr/local/lib/android
      - run: .ci/run
        env:
          # A runner's disk is small, and no later build would use these files.
          CARGO_INCREMENTAL: "0"
