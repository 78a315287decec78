name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Check that the tag names this version
        if: github.ref_type == 'tag'
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: .github/in-container cargo xtask release --image "${IMAGE:?set the repository variable QUOIN_IMAGE}"
        env:
          IMAGE: ${{ vars.QUOIN_IMAGE }}
      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: target/dist/quoin-*/
          if-no-files-found: error
          compression-level: 0
