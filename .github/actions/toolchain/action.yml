name: toolchain
description: Installs the Rust that Cargo.toml names, so that a new release's lints fail no change.
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
        rustup toolchain install "$version" --no-self-update --profile minimal --component clippy,rustfmt
        echo "RUSTUP_TOOLCHAIN=$version" >> "$GITHUB_ENV"
