version: 2
updates:
  # The fuzz targets lock the workspace's dependencies a second time, so both files change together.
  - package-ecosystem: cargo
    directories: [/, /protocol-spec/fuzz]
    schedule:
      interval: weekly
    commit-message:
      prefix: build
    groups:
      cargo:
        update-types: [minor, patch]

  - package-ecosystem: pip
    directory: /audit/python
    schedule:
      interval: monthly
    commit-message:
      prefix: audit

  - package-ecosystem: npm
    directory: /testnet/console
    schedule:
      interval: monthly
    commit-message:
      prefix: testnet

  - package-ecosystem: github-actions
    directories: [/, /.github/actions/setup]
    schedule:
      interval: monthly
    commit-message:
      prefix: ci
