# shellcheck shell=sh disable=SC2154
# Prints the state of the service as soon as the broker is ready or has failed, otherwise after some attempts.
show() {
    systemctl show --property "$1" --value lockgate
}
while :; do
    # A broker may tell systemd why it is not ready.
    state=$(show ActiveState):$(show StatusText)
    case $state in
        active: | active:ready | failed:*) break ;;
    esac
    attempts=$((attempts - 1))
    [ "$attempts" -gt 0 ] || break
    sleep 0.2
done
printf '%s\n%s\n%s\n' "$state" "$(show ExecMainStatus)" "$(show NRestarts)"
