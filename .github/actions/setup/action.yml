name: Set up
description: Installs the Rust version of Cargo.toml and micromamba in a Debian container. The jobs install everything else themselves.
runs:
  using: composite
  steps:
    - name: Install Rust
      shell: bash
      run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
        rustup toolchain install "$version" --profile minimal --component clippy,rustfmt --no-self-update
        rustup default "$version"
    - uses: mamba-org/setup-micromamba@v2
      if: inputs.micromamba == 'true'
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
inputs:
  micromamba:
    description: Whether to install micromamba, for the prebuilt libraries and linters
    default: 'true'
