name: seeds
on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  simulation:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { target: sim, seeds: 10000 }
          - { target: sim-backup, seeds: 1000 }
          - { target: sim-disasters, seeds: 5000 }
          - { target: sim-life, seeds: 600 }
          - { target: sim-embedded, seeds: 150 }
          - { target: sim-operator }
          - { target: sim-undo, seeds: 48 }
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    env:
      CARGO_INCREMENTAL: "0"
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
      # Each run has seeds of its own, and a repeated run has the same ones.
      - run: make ${{ matrix.target }} FIRST=$((GITHUB_RUN_NUMBER * 100000)) SEEDS=${{ matrix.seeds }}
