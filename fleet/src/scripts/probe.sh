# shellcheck shell=sh disable=SC2154,SC2016
# Connects to all targets at once. Each line of standard input is: name, host, port, and whether to read a greeting. Prints the name, the
# exit status and the first line of the result for each, or nothing without bash, the only common tool that can connect.
command -v bash >/dev/null || exit 0
connect='exec 3<>"/dev/tcp/$1/$2" || exit 1
[ "$3" = no ] || read -r -t 2 -n 300 greeting <&3
printf "%s\n" "$greeting"'
probe() {
    result=$(timeout "$seconds" bash -c "$connect" bash "$2" "$3" "$4" 2>&1)
    status=$?
    printf '%s %s %s\n' "$1" "$status" "$(printf %s "$result" | head -n 1)"
}
while read -r name host port greets; do
    probe "$name" "$host" "$port" "$greets" </dev/null &
done
wait
