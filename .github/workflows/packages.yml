# The packages become an artifact of the run. Nothing is published.
name: Packages

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  dist:
    uses: ./.github/workflows/run.yml
    with:
      command: make dist
      keep: dist
