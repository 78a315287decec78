name: Nightly

on:
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  soak:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Check that this runner can run every test
        run: .github/in-container cargo xtask groups
      - run: .github/in-container cargo xtask soak
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: endurance-logs
          path: target/endurance

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: .github/in-container cargo xtask advisories
