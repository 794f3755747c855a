name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check-release:
    strategy:
      fail-fast: false
      matrix:
        check: [test-all, mutants, sim-1, sim-2, sim-3, sim-4, sim-recorded, sim-layouts, gameday, test-libraries, fuzz, test-deploy]
    uses: ./.github/workflows/run.yml
    with:
      command: scripts/needs.sh install && CHECKS=${{ matrix.check }} .ci/run check-release

  advisories:
    uses: ./.github/workflows/run.yml
    with:
      command: make advisories
