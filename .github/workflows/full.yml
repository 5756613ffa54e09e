name: full
on:
  schedule:
    - cron: "17 3 * * 6"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  # GitHub ends a job after six hours, so each suite has its own.
  suite:
    strategy:
      fail-fast: false
      matrix:
        arguments:
          - test-full SUITES=test-rust
          - test-full SUITES=test-etcd
          - test-full SUITES=test-apiserver
          - test-full SUITES=test-operator
          - test-full SUITES=test-upgrade
          - test-semver
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100.0-bookworm@sha256:1b9dc70890ec494e466c87f5ad41ad544bfb30ea6acc99a3e068c47a4ae3f23e
      options: --privileged --init
      # The power cuts need the loop devices that appear in the runner's /dev.
      volumes: ["/dev:/dev", "/usr/local/lib/android:/android"]
    timeout-minutes: 360
    env:
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
          # Earlier releases are built from the history.
          fetch-depth: 0
      - uses: ./.github/actions/debian
      # With its shell named, a step fails if any command of a pipe does.
      - shell: bash
        run: make ${{ matrix.arguments }} 2>&1 | tee "$RUNNER_TEMP/output"
      - name: Fail if the power cuts were skipped
        run: |
          if grep 'SKIPPED: no power was cut' "$RUNNER_TEMP/output"; then exit 1; fi
