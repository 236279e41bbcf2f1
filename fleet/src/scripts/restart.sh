# shellcheck shell=sh
# Ends when the new process has been started.
set -eu
invocation() {
    systemctl show --property InvocationID --value lockgate
}
before=$(invocation)
systemctl daemon-reload
systemctl --quiet enable lockgate
systemctl restart --no-block lockgate
# The unit allows the broker 180 seconds to stop.
attempts=1000
while [ "$(invocation)" = "$before" ]; do
    attempts=$((attempts - 1))
    if [ "$attempts" = 0 ]; then
        echo "the broker did not stop within 200 s; see: systemctl status lockgate" >&2
        exit 1
    fi
    sleep 0.2
done
