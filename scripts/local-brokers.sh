# shellcheck shell=bash
# What scripts/up and scripts/down know about their brokers. Each has a folder with broker.pid and broker.log: the single broker has
# $home, and those of the cluster have $home/cluster/NUMBER.
home=${LOCKGATE_HOME:-$PWD/.lockgate}
[[ $home == /* ]] || home=$PWD/$home

# After a crash or a reboot, another program may have the number in broker.pid. Ours names a path in its folder; a zombie names none.
running() { # folder
    local arguments
    [ -s "$1/broker.pid" ] || return 1
    mapfile -d '' arguments 2>/dev/null <"/proc/$(cat "$1/broker.pid")/cmdline" || return 1
    [ "${#arguments[@]}" -ge 4 ] && [ "${arguments[-3]}" = serve ] && [ "$(dirname "${arguments[-1]}")" -ef "$1" ]
}
