#!/usr/bin/env bash
# Installs a real OIDC server for the tests of logins (node/tests/process/security/logins.rs).
exec "$(dirname "${BASH_SOURCE[0]}")/npm.sh" oidc oidc-provider 9.17.0
