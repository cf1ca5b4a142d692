name: Nightly
on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}
jobs:
  # A hosted runner ends a job after six hours, so each step of `./dev nightly --list` is a job.
  nightly:
    strategy:
      fail-fast: false
      matrix:
        step:
          - situations
          - upgrades
          - hosts
          - kubernetes
          - processes
          - seeds
          - seeds-tests
          - seeds-erasure
          - seeds-block
          - seeds-index
          - seeds-fs
          - planted-block
          - planted-index
          - planted-fs
          - planted
          - api
          - seeds-profiles
          - full-counts
    runs-on: ubuntu-24.04
    container:
      image: rust:1-bookworm
      # The tests create namespaces, mount file systems and load the nbd module.
      options: --privileged --init
      volumes:
        - /dev:/dev
        - /lib/modules:/lib/modules:ro
    steps:
      - uses: actions/checkout@v6
        with:
          # The upgrades and the API check build earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: ./dev nightly --minutes 330 ${{ matrix.step }}
        # This leaves time to upload the log.
        timeout-minutes: 345
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: nightly-${{ matrix.step }}
          path: |
            target/nightly
            target/test-logs
