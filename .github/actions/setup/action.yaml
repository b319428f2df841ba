name: Set up the build
description: Installs the tools that the Makefile expects, and moves its cache to the large disk.
runs:
  using: composite
  steps:
  - uses: actions/setup-go@v6
    with: {go-version: "1.26", cache: false}
  - uses: mamba-org/setup-micromamba@v2
    with: {init-shell: none}
  - shell: bash
    run: |
      rustup toolchain install
      echo "RUST_VERSION=$(rustc --version | cut -d' ' -f2)" >> "$GITHUB_ENV"
      sudo install -d -o "$USER" /mnt/cache
      echo XDG_CACHE_HOME=/mnt/cache >> "$GITHUB_ENV"
