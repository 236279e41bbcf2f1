# shellcheck shell=sh disable=SC2154
# Answers connections to $bind with $greeting, in place of the broker, and prints yes if that works. Without $bind, ends that.
unit=lockgate-probe
systemctl stop "$unit" 2>/dev/null
[ -n "$bind" ] || exit 0
port=${bind##*:}
# It ends by itself if this run is killed.
systemd-run --quiet --collect --unit "$unit" --setenv "port=$port" --property "RuntimeMaxSec=$seconds" \
    systemd-socket-activate --accept --inetd --listen "$bind" /bin/echo "$greeting" 2>/dev/null || exit 0
attempts=50
while sleep 0.1 && systemctl --quiet is-active "$unit" && [ "$attempts" -gt 0 ]; do
    if grep -qs ":$(printf %04X "$port") 0*:0000 0A" /proc/net/tcp /proc/net/tcp6; then
        echo yes
        break
    fi
    attempts=$((attempts - 1))
done
