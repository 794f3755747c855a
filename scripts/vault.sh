#!/usr/bin/env bash
# Installs Vault for the tests of secrets and of logins. Prints the folder with its program.
exec "$(dirname "${BASH_SOURCE[0]}")/conda.sh" vault vault 'vault>=2'
