# Runs one command in the dev container. The other workflows call this one.
name: Run

on:
  workflow_call:
    inputs:
      command: {type: string, required: true}
      keep: {type: string, description: A folder that becomes an artifact}

jobs:
  run:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
        with:
          # Some checks build or unpack earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - name: Make room for the target folder
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      - run: docker build --tag quorus-dev .devcontainer
      # Tests make mounts, namespaces and containers. Those need privileges, and folders outside of Docker's overlay.
      - name: ${{ inputs.command }}
        env:
          COMMAND: ${{ inputs.command }}
        run: >-
          docker run --rm --init --privileged --shm-size 2g --env CI
          --volume /root/.cache --volume /tmp --volume /var/tmp --volume /var/lib/containers
          --volume "$PWD:/quorus" --workdir /quorus quorus-dev bash -c "$COMMAND"
      - if: inputs.keep
        uses: actions/upload-artifact@v6
        with:
          name: ${{ inputs.keep }}
          path: ${{ inputs.keep }}
          if-no-files-found: error
