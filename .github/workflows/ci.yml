name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  make:
    strategy:
      fail-fast: false
      matrix:
        targets: [verify, test]
    uses: ./.github/workflows/run.yml
    with:
      command: .ci/run ${{ matrix.targets }}
