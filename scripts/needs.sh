#!/usr/bin/env bash
# Knows the programs, rights and data that some tests need. Such a test has the attribute
# `#[ignore = "needs NAME, NAME"]`, and scripts/test.sh runs it if this machine has them all.
#
#   scripts/needs.sh remedy NAME    prints how to get NAME, or nothing if this machine has it
#   scripts/needs.sh install        installs what can be installed (Debian packages only as root)
#   scripts/needs.sh install-ci     of these, only what `make verify test` needs
#   scripts/needs.sh proxies        the same for the long tests with proxies; prints the folder with grpcurl
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

has() { # has PROGRAM...
    local program
    for program in "$@"; do
        command -v "$program" >/dev/null || return 1
    done
}

# Debian keeps these servers out of the PATH of most users.
has_nats() { PATH=$PATH:/usr/sbin has nats-server; }
has_mariadb() { PATH=$PATH:/usr/sbin has mariadbd mariadb-install-db; }
has_postgres() { has psql && { has initdb pg_ctl || compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null; }; }
has_smtp() { /usr/bin/python3 -c 'import aiosmtpd' 2>/dev/null; }

remedy() { # remedy NAME: prints nothing if this machine has it
    local npm=$HOME/.cache/quorus
    case $1 in
    alertmanager) has prometheus-alertmanager amtool || echo "apt-get install prometheus-alertmanager" ;;
    axe) [[ -d $npm/axe/node_modules/axe-core ]] || echo "scripts/axe.sh" ;;
    browser) has chromium chromedriver || echo "apt-get install chromium chromium-driver" ;;
    celspec) [[ -n ${QUORUS_CEL_SPEC:-} ]] || echo "set QUORUS_CEL_SPEC to a folder with string_ext.textproto and encoders_ext.textproto of cel-spec" ;;
    curl) has curl || echo "apt-get install curl" ;;
    git) has git || echo "apt-get install git" ;;
    gitlfs) has git-lfs || echo "apt-get install git-lfs" ;;
    go) scripts/go.sh find 2>/dev/null || echo "put Go 1.27 or later, or micromamba, into PATH, and run scripts/go.sh install" ;;
    mariadb) has_mariadb || echo "apt-get install mariadb-server-core mariadb-client-core" ;;
    mcp) [[ -f $npm/mcp/installed ]] || echo "scripts/mcp.sh" ;;
    mounts) [[ $EUID -eq 0 && -w /dev/fuse ]] || echo "run as root, on Linux with /dev/fuse" ;;
    namespaces) { has ip nsenter && unshare --net true 2>/dev/null; } || echo "apt-get install iproute2, and run as root" ;;
    nats) { has_nats && has python3; } || echo "apt-get install nats-server python3" ;;
    node) scripts/runtime.sh node >/dev/null || echo "install Node.js 26 or later with npm, or micromamba" ;;
    oidc) { [[ -d $npm/oidc/node_modules/oidc-provider ]] && scripts/runtime.sh node &>/dev/null; } || echo "scripts/oidc.sh" ;;
    opa) has opa || echo "scripts/opa.sh" ;;
    opentofu) has tofu || echo "scripts/conda.sh opentofu tofu opentofu" ;;
    podman) { [[ $EUID -eq 0 ]] && has podman runc busybox; } || echo "apt-get install podman runc busybox-static, and run as root" ;;
    postgres) has_postgres || echo "apt-get install postgresql" ;;
    prometheus) has prometheus promtool || echo "apt-get install prometheus" ;;
    python) scripts/runtime.sh python >/dev/null || echo "install Python 3.15 or later with venv, or micromamba" ;;
    s3) has weed || echo "scripts/seaweedfs.sh" ;;
    smtp) has_smtp || echo "apt-get install python3-aiosmtpd" ;;
    sqlite) has sqlite3 || echo "apt-get install sqlite3" ;;
    vault) has vault || echo "scripts/vault.sh" ;;
    wfinstances) [[ -n ${QUORUS_WFINSTANCES:-} ]] || echo "set QUORUS_WFINSTANCES to a folder with the six recorded instances of WfCommons" ;;
    *)
        echo "needs: $1 is unknown" >&2
        exit 2
        ;;
    esac
}

install_packages() { # install_packages PACKAGE...
    (($#)) || return 0
    echo "needs: installing $*"
    apt-get update -qq || echo "needs: the package lists could not be refreshed; trying with those that are there" >&2
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@" >/dev/null
}

# What CI needs: the gates of `make verify`, and the browser and the database of `make test`.
install_for_ci() {
    local packages=()
    has chromium chromedriver || packages+=(chromium chromium-driver)
    has_postgres || packages+=(postgresql)
    has sqlite3 || packages+=(sqlite3)
    has curl || packages+=(curl)
    has git || packages+=(git)
    has shellcheck || packages+=(shellcheck)
    install_packages ${packages[@]+"${packages[@]}"}
    scripts/nextest.sh >/dev/null
    has actionlint || scripts/conda.sh actionlint actionlint actionlint >/dev/null
    scripts/python.sh install
    scripts/conformance.sh install
    scripts/go.sh find
}

install() {
    local packages=()
    install_for_ci
    has prometheus promtool || packages+=(prometheus)
    has prometheus-alertmanager amtool || packages+=(prometheus-alertmanager)
    has podman runc busybox || packages+=(podman runc busybox-static)
    has git-lfs || packages+=(git-lfs)
    has_mariadb || packages+=(mariadb-server-core mariadb-client-core)
    has_nats || packages+=(nats-server)
    has_smtp || packages+=(python3-aiosmtpd)
    has ip || packages+=(iproute2)
    install_packages ${packages[@]+"${packages[@]}"}
    scripts/deny.sh --version >/dev/null
    scripts/oidc.sh
    scripts/axe.sh
    scripts/mcp.sh
    scripts/chart.sh install
    has opa || scripts/opa.sh >/dev/null
    has tofu || scripts/conda.sh opentofu tofu opentofu >/dev/null
    has weed || scripts/seaweedfs.sh >/dev/null
    has vault || scripts/vault.sh >/dev/null
}

proxies() {
    local packages=()
    { PATH=$PATH:/usr/sbin has nginx && [[ -f /usr/lib/nginx/modules/ngx_stream_module.so ]]; } || packages+=(nginx-light libnginx-mod-stream)
    PATH=$PATH:/usr/sbin has haproxy || packages+=(haproxy)
    has openssl || packages+=(openssl)
    has mvn || packages+=(maven)
    install_packages ${packages[@]+"${packages[@]}"} >&2
    if has grpcurl; then dirname "$(command -v grpcurl)"; else scripts/conda.sh grpcurl grpcurl grpcurl; fi
}

case ${1:-} in
remedy) remedy "$2" ;;
install) install ;;
install-ci) install_for_ci ;;
proxies) proxies ;;
*)
    echo "usage: scripts/needs.sh remedy NAME | install | install-ci | proxies" >&2
    exit 2
    ;;
esac
