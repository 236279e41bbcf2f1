# shellcheck shell=sh disable=SC2154
# A host without the service has nothing to stop.
[ "$(systemctl show --property LoadState --value lockgate)" != not-found ] || exit 0
set -e
systemctl --quiet disable --now lockgate
rm -f "$root/run/lockgate-restart" "$root/run/lockgate-roll" "$root/run/lockgate-drain"
