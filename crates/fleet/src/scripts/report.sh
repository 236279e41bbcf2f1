# shellcheck shell=sh disable=SC2154
# Prints facts for a support bundle, each as name and content in base64.
item() {
    name=$1
    shift
    printf '%s %s\n' "$name" "$("$@" 2>&1 | base64 -w 0)"
}
system() {
    uname -a
    cat /etc/os-release /proc/uptime /proc/loadavg /proc/meminfo
    df -h
}
item system.txt system
item service.txt systemctl status --no-pager --full --lines 0 lockgate
item unit.txt systemctl cat --no-pager lockgate
item log.txt journalctl --unit lockgate --no-pager --output short-iso-precise --lines 20000
item kernel.txt journalctl --dmesg --no-pager --output short-iso-precise --lines 500
item version.txt "$root/usr/bin/lockgate" --version
# Values of the environment are secret.
[ ! -f "$root/etc/lockgate/environment" ] || item environment-names.txt cut -d = -f 1 "$root/etc/lockgate/environment"
