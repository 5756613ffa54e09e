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
      image: rust:1-bookworm
      options: --privileged --init
      volumes: ["/usr/local/lib/android:/android"]
    timeout-minutes: 360
    env:
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/debian
      - run: make dist
      - run: make shipped SHIPPED=target/shipped
      - uses: docker://ubuntu:22.04
        timeout-minutes: 10
        with:
          args: tests/smoke.sh target/shipped
      - uses: docker://redhat/ubi9:latest
        timeout-minutes: 10
        with:
          args: tests/smoke.sh target/shipped
      - uses: docker://amazonlinux:2023
        timeout-minutes: 10
        with:
          args: tests/smoke.sh target/shipped
      - run: make -o dist test-dist
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist
  dockerfile:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: docker build -f deploy/Dockerfile -t tenure .
      - run: docker run --rm tenure --version
