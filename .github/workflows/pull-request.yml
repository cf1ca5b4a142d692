name: Pull request
on:
  pull_request:
  # Pull requests start from the cache that main saves.
  push:
    branches: [main]
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: rust:1-bookworm
      # The tests create namespaces and mount file systems.
      options: --privileged --init
      # A container's own /dev does not get the nodes of new partitions.
      volumes:
        - /dev:/dev
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - uses: actions/cache@v5
        with:
          path: |
            ~/.cache/ika/ci-tree
            ~/.cache/ika/ci-target-*
            ~/.cache/ika/nextest-*
            ~/.cache/ika/rocksdb-*
          key: ci-${{ hashFiles('rust-toolchain.toml', 'Cargo.lock', 'Cargo.toml') }}
          restore-keys: ci-
      - run: .ci/run
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: logs
          path: ~/.cache/ika/ci-logs
          include-hidden-files: true
