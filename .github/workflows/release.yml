# For a tag such as v0.5.0: all CI jobs, then `make release`, then a draft for the maintainer to publish.
# docs/contributing/release.md lists the secrets.
name: Release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  release:
    needs: ci
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    environment: release
    # The oldest supported Debian, because programs need the C library that they were built with. No cache reaches a release.
    container: rust:1-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Compare the tag with the version
        run: |
          if ! grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml; then
            echo "error: Cargo.toml has another version than the tag $GITHUB_REF_NAME; tag the commit that has it" >&2
            exit 1
          fi
      - uses: ./.github/actions/setup
        with:
          # No third party's action runs beside the keys.
          micromamba: 'false'
      - name: Write the keys
        env:
          MLDSA87_KEY: ${{ secrets.MLDSA87_KEY }}
          P384_KEY: ${{ secrets.P384_KEY }}
          MLDSA87_PUB: ${{ vars.MLDSA87_PUB }}
          P384_PUB: ${{ vars.P384_PUB }}
        run: |
          umask 077
          mkdir "$RUNNER_TEMP/keys"
          cd "$RUNNER_TEMP/keys"
          printenv MLDSA87_KEY >mldsa87.key
          printenv P384_KEY >p384.key
          printenv MLDSA87_PUB >mldsa87.pub
          printenv P384_PUB >p384.pub
      - run: make release KEYS="$RUNNER_TEMP/keys"
        env:
          MAINTAINER: ${{ vars.MAINTAINER }}
      - name: Remove the keys
        if: always()
        run: rm -rf "$RUNNER_TEMP/keys"
      - uses: actions/upload-artifact@v6
        with:
          name: release
          path: dist/release
          if-no-files-found: error

  draft:
    needs: release
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: release
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Cresset ${GITHUB_REF_NAME#v}" --notes 'See CHANGELOG.md.' ./*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
