# shellcheck shell=sh
set -eu
systemctl daemon-reload
systemctl --quiet enable lockgate
# Without waiting, because a broker in a cluster becomes ready only after the others have started.
systemctl start --no-block lockgate
