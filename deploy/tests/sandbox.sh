#!/usr/bin/env bash
# Gives tests real podman, Docker and Kubernetes. Needs root, and `deploy/tests/install.sh`.
#
#   sandbox.sh run COMMAND...    runs COMMAND in a new sandbox, and removes the sandbox
#   sandbox.sh start             starts a sandbox that stays
#   sandbox.sh exec COMMAND...   runs COMMAND in that sandbox
#   sandbox.sh stop              ends all its processes, and removes it
#   sandbox.sh kubernetes        starts Kubernetes in it, unless it runs
#   sandbox.sh load ARCHIVE      gives podman an image, and also Kubernetes if it runs
#
# QUORUS_SANDBOX names the sandbox's folder. It is set inside, so `kubernetes` and `load` work there, too.
#
# A sandbox has its own network, mounts, process ids and cgroups. Its network has no way out. /sys and /proc/sys are
# read-only, except for the settings of its network. It shares the machine's files: it is no protection from hostile code.
set -euo pipefail

here=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
target=${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}
sandbox=${QUORUS_SANDBOX:-$target/sandbox}
if [[ ${1:-} == run && $# -gt 1 ]]; then
    mkdir -p "$target"
    sandbox=$(mktemp -d "$target/sandbox.XXXXXX")
fi
sandbox=$(realpath -m "$sandbox")

# The arguments of `env` for all processes inside. The caller's proxies, daemons and clusters are not theirs.
environment=(--unset={http,https,all}_proxy --unset={HTTP,HTTPS,ALL}_PROXY --unset={DOCKER_CONTEXT,DOCKER_TLS_VERIFY,CONTAINER_HOST}
    QUORUS_SANDBOX="$sandbox" PATH="$target/kubernetes/bin:$PATH" KUBECONFIG="$sandbox/kubeconfig"
    CONTAINERS_CONF="$here/sandbox/containers.conf" DOCKER_HOST=unix:///run/docker.sock DOCKER_CONFIG="$sandbox/docker")

fail() {
    echo "sandbox: $*" >&2
    exit 1
}

# Prints the id of the sandbox's first process. Fails if it has ended: its id may belong to another process by now.
first_process() {
    local pid
    pid=$(cat "$sandbox/pid" 2>/dev/null) && grep -qzxF "QUORUS_SANDBOX=$sandbox" "/proc/$pid/environ" 2>/dev/null && echo "$pid"
}

# Makes a cgroup in each hierarchy, and prints the folders. With cgroup v1, they are below the caller's, whose limits then apply.
make_cgroups() {
    local name=quorus-sandbox-$$ controllers path parent
    if [[ -f /sys/fs/cgroup/cgroup.controllers ]]; then
        mkdir "/sys/fs/cgroup/$name"
        echo "/sys/fs/cgroup/$name"
        return
    fi
    while IFS=: read -r _ controllers path; do
        controllers=${controllers#name=}
        parent=/sys/fs/cgroup/${controllers:-unified}${path%/}
        [[ -d $parent ]] || continue
        mkdir "$parent/$name"
        echo "$parent/$name"
        # A new cpuset has no CPU.
        [[ $controllers != cpuset ]] || cp "$parent"/cpuset.{cpus,mems} "$parent/$name"
        # On a busy machine, all processes of the sandbox together would get as much CPU as one thread outside.
        [[ ! -f $parent/$name/cpu.shares ]] || echo 8192 >"$parent/$name/cpu.shares"
    done </proc/self/cgroup
}

join_cgroups() {
    local cgroup
    while read -r cgroup; do
        [[ ! -d $cgroup/init ]] || cgroup+=/init
        echo "$BASHPID" >"$cgroup/cgroup.procs"
    done <"$sandbox/cgroups"
}

start() {
    ((EUID == 0)) || fail "needs root"
    hash podman dockerd 2>/dev/null || fail "podman or Docker is missing: run deploy/tests/install.sh"
    ! first_process >/dev/null || return 0
    stop
    mkdir -p "$sandbox/logs"
    make_cgroups >"$sandbox/cgroups"
    (
        join_cgroups
        exec env "${environment[@]}" setsid unshare --net --mount --pid --uts --ipc --cgroup --fork --mount-proc "$here/sandbox/init.sh"
    ) </dev/null >"$sandbox/logs/init.log" 2>&1 &
    local parent=$!
    until [[ -e $sandbox/ready ]]; do
        kill -0 "$parent" 2>/dev/null || fail "did not start: $(cat "$sandbox/logs/init.log")"
        sleep 0.1
    done
    pgrep --parent "$parent" >"$sandbox/pid"
}

stop() {
    local pid cgroup
    [[ -d $sandbox ]] || return 0
    if [[ ! -f $sandbox/cgroups ]]; then
        rmdir "$sandbox" 2>/dev/null || fail "$sandbox is no sandbox; set QUORUS_SANDBOX to a new folder"
        return
    fi
    # When the first process ends, the kernel kills the others and removes the mounts and the network.
    if pid=$(first_process); then kill -KILL "$pid"; fi
    while read -r cgroup; do
        for _ in {1..300}; do
            [[ -d $cgroup ]] || break
            find "$cgroup" -depth -type d -delete 2>/dev/null || sleep 0.1
        done
        [[ ! -d $cgroup ]] || fail "$cgroup still has processes"
    done <"$sandbox/cgroups"
    rm -rf --one-file-system "$sandbox"
}

inside() { # inside COMMAND...: replaces this process
    local pid
    [[ $(cat /run/quorus-sandbox 2>/dev/null) != "$sandbox" ]] || exec "$@"
    pid=$(first_process) || fail "none runs in $sandbox: run deploy/tests/sandbox.sh start"
    join_cgroups
    exec nsenter --target "$pid" --net --mount --pid --uts --ipc --cgroup env --chdir "$PWD" "${environment[@]}" "$@"
}

load() { # load ARCHIVE
    podman load --quiet --input "$1"
    [[ ! -S /run/containerd/containerd.sock ]] || ctr --namespace k8s.io images import "$1"
}

case ${1:-}:$# in
run:1 | exec:1) fail "$1 needs a command" ;;
run:*)
    trap stop EXIT
    start
    (inside "${@:2}")
    ;;
start:1) start ;;
exec:*) inside "${@:2}" ;;
stop:1) stop ;;
kubernetes:1) inside flock --close /run/kubernetes.lock "$here/sandbox/kubernetes.sh" ;;
load:2) inside bash -euc "$(declare -f load); load \"\$1\"" load "$2" ;;
*)
    sed -n '4,9s/^# *//p' "${BASH_SOURCE[0]}" >&2
    exit 2
    ;;
esac
