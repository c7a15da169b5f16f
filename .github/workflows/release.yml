# A tag such as v0.1.2 makes a release. A manual start rehearses one: it builds everything and publishes nothing.
# Every step is a script that also runs on your machine.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions: {}

jobs:
  test:
    uses: ./.github/workflows/check.yml
    permissions:
      contents: read

  # The README's first command must work on these systems. Their programs are not published, so the release does not wait.
  demo:
    strategy:
      fail-fast: false
      matrix:
        system: [macos-15, windows-2025]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 90
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - run: deploy/release demo
        shell: bash

  # The programs that are not static need the glibc of this container, 2.35, or a newer one.
  release:
    needs: test
    runs-on: ubuntu-24.04
    container:
      image: buildpack-deps:22.04
      # The runner's gh is static. That of Ubuntu 22.04 lacks --verify-tag.
      volumes: ["/usr/bin/gh:/usr/local/bin/gh"]
    timeout-minutes: 330
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - uses: actions/setup-node@v4
        with: {node-version: 26}
      - run: .github/prepare-release
      - run: deploy/release start "$GITHUB_REF_NAME"
        if: github.event_name == 'push'
      - run: deploy/release start
        if: github.event_name != 'push'
      - run: deploy/release programs
      - run: deploy/release static
      - run: deploy/release device
      - run: deploy/release wheels
      - run: deploy/release npm
      - run: deploy/release image
      - run: deploy/release checksums
      - run: deploy/release publish "$GITHUB_REF_NAME"
        if: github.event_name == 'push'
        env:
          GH_TOKEN: ${{ github.token }}
          REGISTRY_IMAGE: ghcr.io/${{ github.repository }}
          REGISTRY_USER: ${{ github.actor }}
          REGISTRY_PASSWORD: ${{ github.token }}
          TWINE_PASSWORD: ${{ secrets.PYPI_TOKEN }}
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}
