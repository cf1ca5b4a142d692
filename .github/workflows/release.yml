name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  check:
    strategy:
      matrix:
        command: [.ci/run, ./dev check --api]
    runs-on: ubuntu-24.04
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
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: ${{ matrix.command }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: logs-${{ strategy.job-index }}
          path: ~/.cache/ika/ci-logs
          include-hidden-files: true

  build:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    container:
      # The container image is based on this release of Debian.
      image: rust:1-bookworm
      # deploy/test-artifacts creates namespaces and mounts file systems.
      options: --privileged --init
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
    steps:
      - uses: actions/checkout@v6
        with:
          # The packages' version counts the commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: ./dev package
      - run: ./dev image --output "target/packages/ika-image-$ARCHITECTURE.tar"
      - run: apt-get install --yes --no-install-recommends mmdebstrap iproute2 jq python3-pip
      - run: ../../deploy/test-artifacts ika_*.deb ika-libs_*.deb ika-*.rpm ika-*.tar.gz ika-*.whl ika-image-*.tar
        working-directory: target/packages
      - uses: actions/upload-artifact@v7
        with:
          name: artifacts-${{ matrix.architecture }}
          path: target/packages
          if-no-files-found: error

  # Only this job can write, and it runs no code of the repository.
  draft:
    needs: [check, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: artifacts-*
          merge-multiple: true
      - run: sha256sum -- ika* >SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes 'See CHANGELOG.md.' ika* SHA256SUMS
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
