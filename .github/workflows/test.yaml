name: Test
on:
  pull_request:
  push:
    branches: [main]
  workflow_call:
permissions:
  contents: read
jobs:
  lint:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    env:
      CARGO_INCREMENTAL: "0"
    steps:
    - uses: actions/checkout@v5
      with: {persist-credentials: false}
    - uses: ./.github/actions/setup
    - run: sudo --preserve-env env "PATH=$PATH" make lint advisories
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      CARGO_INCREMENTAL: "0"
    steps:
    - uses: actions/checkout@v5
      with: {persist-credentials: false}
    - uses: ./.github/actions/setup
    # The key changes with the dependencies. Cargo compiles the workspace's own changes on top.
    - id: cache
      uses: actions/cache@v4
      with:
        path: |
          ~/.cargo/registry
          /mnt/cache/ringkv
        key: test-${{ env.RUST_VERSION }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'tests/requirements.txt', 'tests/kubernetes/kind/**') }}
        restore-keys: test-${{ env.RUST_VERSION }}-
    # The tests mount file systems and create network namespaces.
    - run: sudo --preserve-env env "PATH=$PATH" make test
    # GitHub keeps 10 GB of caches. The test programs and images are large and quick to rebuild,
    # and the cache action cannot read the files of root.
    - if: steps.cache.outputs.cache-hit != 'true'
      run: |
        cd /mnt/cache/ringkv
        sudo rm -rf target/test-images kind/docker
        sudo find target/debug -maxdepth 2 -type f -executable ! -name '*.so' -delete
        sudo chown -R "$USER" . ~/.cargo
    - if: failure()
      uses: actions/upload-artifact@v4
      with:
        name: kubernetes-failures
        path: /mnt/cache/ringkv/kubernetes-failures
        if-no-files-found: ignore
