# shellcheck shell=sh
set -eu
systemctl daemon-reload
systemctl --quiet enable lockgate
# The failures of earlier processes must not count against this one.
systemctl reset-failed lockgate 2>/dev/null || true
# Without waiting, because a broker in a cluster becomes ready only after the others have started.
systemctl start --no-block lockgate
