# shellcheck shell=sh disable=SC2154
# Holds the lock of this host until the other side ends, or is silent for a minute: a connection may be lost without notice.
lock=$root/run/lockgate-fleet.lock
exec 9>>"$lock" || exit 1
# A run that has just ended may hold it for another moment.
if ! flock --timeout 3 9; then
    head -n 1 "$lock"
    exit 75
fi
printf '%s since %s\n%s\n' "$holder" "$(date '+%Y-%m-%d %H:%M UTC')" "$token" >"$lock"
while [ "$(timeout 60 dd bs=1 count=1 2>/dev/null)" = . ]; do :; done
: >"$lock"
