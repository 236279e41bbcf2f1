# shellcheck shell=sh disable=SC2154
# Waits until lock.sh holds the lock for this token.
attempts=100
until [ "$(tail -n 1 "$root/run/lockgate-fleet.lock" 2>/dev/null)" = "$token" ]; do
    attempts=$((attempts - 1))
    [ "$attempts" -gt 0 ] || exit 1
    sleep 0.1
done
