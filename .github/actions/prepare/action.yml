name: Prepare
description: Makes a Debian 12 container with rustup ready for ./dev, which installs everything else.
runs:
  using: composite
  steps:
    # The checkout belongs to the runner's user, and the container runs as root.
    - run: git config --global --add safe.directory '*'
      shell: bash
    - run: apt-get update
      shell: bash
    # This installs the version of rust-toolchain.toml.
    - run: rustup toolchain install
      shell: bash
