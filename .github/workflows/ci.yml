# Runs every job of .ci/run side by side.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      jobs: ${{ steps.list.outputs.jobs }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        run: |
          jobs=$(.ci/run --list | jq --raw-input --null-input --compact-output '[inputs]')
          echo "jobs=$jobs" >>"$GITHUB_OUTPUT"

  job:
    name: ${{ matrix.job }}
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        job: ${{ fromJSON(needs.list.outputs.jobs) }}
    container:
      image: rust:1-bookworm
      # Tests mount file systems, make network namespaces and kill process trees.
      options: --privileged --init
    env:
      JOB: ${{ matrix.job }}
    steps:
      - uses: actions/checkout@v5
        with:
          # The history holds the last release.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      # Debian 12's Node.js is too old for the browser tests.
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: actions/cache@v5
        with:
          # The build refers to the prebuilt libraries, so both are restored together.
          path: |
            ~/.cache/cresset/target
            ~/.cache/cresset/tools
            /usr/local/cargo/registry
          key: ${{ matrix.job }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.ci/cargo/*', '.ci/prebuilt') }}
      # Cargo trusts modification times, and a run that ended after this checkout may have saved the cache.
      - run: git ls-files -z '*.rs' | xargs -0 touch
      - run: .ci/run "$JOB"
