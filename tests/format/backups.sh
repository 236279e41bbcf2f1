#!/usr/bin/env bash
# A bucket of format 10 after SIGKILL: a restored cluster with a restore point of deleted records, a backup of that below
# `copy/`, and a mirror with a problem. `backups.sh make FOLDER` writes cluster.tar.zst and cluster.txt with $LOCKGATE;
# `backups.sh verify FOLDER` compares them.
set -euo pipefail
# shellcheck source=tests/format/one-broker.sh
. "$(dirname "$0")/one-broker.sh"

content() {
    lg consume orders -b -e -f '%o %T %v\n' | cut -c 1-40
    lg --json mirror status copy | jq -c '[.spec.quotas, (.problems[] | .reason, .topic)]'
}

restore() { # from this URL; the result replaces the bucket
    stop KILL
    "$LOCKGATE" backup restore --from "$1" --to "file://$work/new" >/dev/null
    rm -rf old && mv bucket old && mv new bucket
    start 'balance = false'
}

case $1 in
make)
    start 'balance = false'
    lg topic create orders copy.orders -c retention.ms=-1 -c max.message.bytes=2000000
    lg mirror create copy --from self --topic orders --topic-prefix copy. --quotas
    until lg --json mirror status copy | jq -e '.problems[0]'; do sleep 1; done
    lg backup create
    restore "file://$work/bucket"
    echo row | lg produce orders
    printf 'object%01100000d\n' 0 | lg produce orders
    content >"$folder/cluster.txt"
    lg backup create --retention 366d
    lg backup copy --to "file://$work/copy"
    mv copy bucket/copy
    lg topic delete-records orders --all --yes
    stop KILL
    # The point must not expire in the archive.
    sed -i 's/"expires_ms":[0-9]*/"expires_ms":4102444800000/' bucket/private/points/*
    pack
    ;;
verify)
    unpack
    mv bucket/copy copy
    start 'balance = false'
    content | diff <(tail -n 1 "$folder/cluster.txt") - >&2
    for from in bucket copy; do
        restore "file://$work/$from"
        content | diff "$folder/cluster.txt" - >&2
    done
    ;;
esac
