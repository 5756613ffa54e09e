name: dist
on:
  push:
    tags: ["v*"]
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  packages:
    runs-on: ubuntu-24.04
    container:
      # The programs of a newer Debian would need a newer glibc than `make dist` allows.
      image: rust:1.100.0-bookworm@sha256:1b9dc70890ec494e466c87f5ad41ad544bfb30ea6acc99a3e068c47a4ae3f23e
      options: --privileged --init
      volumes: ["/usr/local/lib/android:/android"]
    timeout-minutes: 360
    env:
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - uses: ./.github/actions/debian
      - run: make dist
      - run: make shipped SHIPPED=target/shipped
      - uses: docker://ubuntu:22.04@sha256:3b06811b2afd352be909dd088a004166d665dc76d38b13eada33522a9d915c6f
        timeout-minutes: 10
        with:
          args: tests/smoke.sh target/shipped
      - uses: docker://redhat/ubi9:latest
        timeout-minutes: 10
        with:
          args: tests/smoke.sh target/shipped
      - uses: docker://amazonlinux:2023@sha256:8ed3c0a996841537f75607e7d1de2114d8150391f75792e8da9268738547e73f
        timeout-minutes: 10
        with:
          args: tests/smoke.sh target/shipped
      - run: make -o dist test-dist
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: dist
          path: dist
  dockerfile:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - run: docker build -f deploy/Dockerfile -t tenure .
      - run: docker run --rm tenure --version
