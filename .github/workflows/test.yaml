name: Test
on:
  pull_request:
  push:
    branches: [main]
  workflow_call:
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
    - uses: actions/checkout@v5
      with: {persist-credentials: false}
    - uses: ./.github/actions/setup
    # The tests mount file systems and create network namespaces.
    - run: sudo --preserve-env env "PATH=$PATH" make test
    - if: failure()
      uses: actions/upload-artifact@v4
      with:
        name: kubernetes-failures
        path: /mnt/cache/ringkv/kubernetes-failures
        if-no-files-found: ignore
