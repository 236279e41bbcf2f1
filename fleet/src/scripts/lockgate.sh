# shellcheck shell=sh disable=SC2154,SC2086
# Runs a command with the credentials of the service. The arguments are words without spaces.
exec systemd-run --quiet --pipe --wait --collect --property EnvironmentFile=-/etc/lockgate/environment \
    "$root/usr/bin/lockgate" --cluster "$url" $arguments
