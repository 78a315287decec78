name: Slow groups

on:
  schedule:
    - cron: "17 3 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    outputs:
      groups: ${{ steps.list.outputs.groups }}
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - id: list
        run: |
          groups=$(.github/in-container cargo xtask groups)
          echo "groups=$groups" >>"$GITHUB_OUTPUT"

  # xtask fails if it cannot run a group that it was asked for.
  group:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        group: ${{ fromJSON(needs.list.outputs.groups) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: .github/in-container cargo xtask test --group "$GROUP"
        env:
          GROUP: ${{ matrix.group }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: output-${{ matrix.group }}
          path: target/nextest/*/junit.xml
