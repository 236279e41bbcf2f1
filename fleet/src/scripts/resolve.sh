# shellcheck shell=sh disable=SC2154
# Prints each of $names with its addresses. A machine resolves its own name even if no other one does, so that is left out.
resolve() {
    printf '%s %s\n' "$1" "$(timeout 10 getent ahosts "$1" | cut -d ' ' -f 1 | sort -u | tr '\n' ' ')"
}
for name in $names; do
    [ "$name" = "$(uname -n)" ] || resolve "$name" &
done
wait
