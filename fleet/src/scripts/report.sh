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
# Values of the environment are secret, and may have several lines, so systemd reads the file. It takes a line of base64 outside of
# quotes for a variable whose value is empty or =.
environment=$root/etc/lockgate/environment
variable_names() {
    systemd-run --quiet --pipe --wait --collect --property "EnvironmentFile=-$environment" /usr/bin/env -0 2>/dev/null |
        grep -zE '^[A-Za-z_][A-Za-z0-9_]*=[^=]' | cut -z -d = -f 1 | tr '\0' '\n' | sort |
        while read -r variable; do
            ! grep -qE "^[[:space:]]*${variable}[[:space:]]*=" "$environment" || echo "$variable"
        done
}
[ ! -f "$environment" ] || item environment-names.txt variable_names
