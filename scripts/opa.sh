#!/usr/bin/env bash
# Installs Open Policy Agent for the test of examples/opa. Prints the folder with its program.
exec "$(dirname "${BASH_SOURCE[0]}")/conda.sh" opa opa 'opa>=1'
