#!/usr/bin/env bash
# Installs Helm, which checks and packs the chart. Prints the folder with its program.
exec "$(dirname "${BASH_SOURCE[0]}")/conda.sh" helm helm kubernetes-helm
