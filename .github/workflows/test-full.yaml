name: Long tests
on:
  schedule:
  - cron: "17 3 * * 6"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  parts:
    runs-on: ubuntu-24.04
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
    - uses: actions/checkout@v5
      with: {persist-credentials: false}
    - id: list
      working-directory: tests/runner
      run: python3 -c 'import json, tiers; print("names=" + json.dumps(list(tiers.PARTS)))' >> "$GITHUB_OUTPUT"
  test:
    needs: parts
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.names) }}
    steps:
    - uses: actions/checkout@v5
      with: {persist-credentials: false}
    - uses: ./.github/actions/setup
    - run: sudo --preserve-env env "PATH=$PATH" make test-full "PART=$NAME"
      env:
        NAME: ${{ matrix.part }}
