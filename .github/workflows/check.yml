# Checks pull requests and the main branch. A release runs the same jobs first.
name: check

on:
  pull_request:
  push:
    branches: [main]
  workflow_call:

permissions: {}

# A release that calls this workflow has its own group, so a push to the branch does not replace its checks.
concurrency:
  group: check-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  # The tests install packages of Debian 12, and create namespaces.
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.100-bookworm
      options: --privileged
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - uses: actions/setup-node@v4
        with: {node-version: 26}
      - run: .github/prepare
      - run: .ci/run

  # These stages would not fit into the time of .ci/run.
  other:
    strategy:
      fail-fast: false
      matrix:
        stage: [platforms, licences]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container: rust:1.100-bookworm
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - run: .github/prepare
      - run: ./check ${{ matrix.stage }}
