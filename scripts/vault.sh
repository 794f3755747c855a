#!/usr/bin/env bash
# Installs Vault for the test of secrets (node/secrets/src/vault/tests/real.rs). Prints the folder with its program.
exec "$(dirname "${BASH_SOURCE[0]}")/conda.sh" vault vault 'vault>=2'
