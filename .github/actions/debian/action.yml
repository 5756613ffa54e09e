name: debian
description: >-
  Prepares the container in which the packages are built and tested. The container must be
  privileged, and have the runner's Android SDK at /android.
runs:
  using: composite
  steps:
    - name: Make room for several builds on the runner's disk
      shell: bash
      run: find /android -mindepth 1 -delete
    - name: Allow the user namespaces of the operator's tests
      shell: bash
      run: echo 0 > /proc/sys/kernel/apparmor_restrict_unprivileged_userns
    # Root does not own the checkout, and some tests run git with another HOME.
    - shell: bash
      run: |
        git config --system --add safe.directory '*'
        make/install.sh 'jq e2fsprogs xfsprogs'
    - uses: ./.github/actions/toolchain
    - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16 # v6.5.0
      with:
        go-version: "1.26"
        cache: false
    - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
