name: test
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  parts:
    strategy:
      fail-fast: false
      matrix:
        # Each part of scripts/parts.sh once. `sqlite` is `cargo test`.
        parts:
          - lints sqlite
          - postgres guides
          - faults
          - mariadb
          - mysql
          - libraries
          - poolers brokers browser
          - packages scripts
          - builds
          - site
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/cache@v5
        with:
          path: |
            ~/.cargo/registry
            target
          key: test-${{ runner.os }}-${{ matrix.parts }}-${{ hashFiles('Cargo.lock') }}
      - if: matrix.parts == 'mysql' || matrix.parts == 'site'
        uses: mamba-org/setup-micromamba@v3
      # It installs the databases and brokers that it tests with.
      - run: sudo --preserve-env=HOME,PATH,CARGO_HOME,RUSTUP_HOME env "PATH=$PATH" .ci/run ${{ matrix.parts }}

  # The one check to require. A skipped job would count as passed, so it always runs.
  test:
    if: always()
    needs: parts
    runs-on: ubuntu-24.04
    steps:
      - run: test "${{ needs.parts.result }}" = success
