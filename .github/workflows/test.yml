name: Tests

on:
  push:
    branches: [main]
  pull_request:

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

permissions:
  contents: read

jobs:
  # One after the other, these would take more than an hour on a slow runner.
  test:
    strategy:
      fail-fast: false
      matrix:
        command: [.ci/run, cargo xtask test --group end-to-end]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Check that this runner can run every test
        run: .github/in-container cargo xtask groups
      - run: .github/in-container ${{ matrix.command }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: output-${{ strategy.job-index }}
          path: target/nextest/*/junit.xml
