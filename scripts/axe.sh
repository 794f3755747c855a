#!/usr/bin/env bash
# Installs axe, which checks the accessibility of web pages, for the tests of the web console
# (node/tests/process/console/in_browser.rs).
exec "$(dirname "${BASH_SOURCE[0]}")/npm.sh" axe axe-core 4.14.2
