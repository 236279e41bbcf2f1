#!/usr/bin/env bash
# A bucket of format 11 after SIGKILL: a namespace, a group and a restore point, with a verified backup of that point below
# `copy/`. Only a default of the config file keeps the records. `verified.sh make FOLDER` writes cluster.tar.zst, cluster.txt and
# point.txt with $LOCKGATE; `verified.sh verify FOLDER` compares them, with a file that lacks the default.
set -euo pipefail
# shellcheck source=tests/format/one-broker.sh
. "$(dirname "$0")/one-broker.sh"

content() {
    for topic in pay.large pay.small; do
        lg consume $topic -b -e -f '%p %o %T %k %v\n' | sort -k1,1n -k2,2n >records
        echo "$topic $(wc -l <records) $(sha256sum <records)"
    done
    lg config describe --topic pay.large --all | awk '$1 == "retention.ms" { print $1, $2 }'
    lg --json namespace list | jq -c '[.. | objects | select(has("prefix")) | {prefix, owners, limits}]'
    lg --json group describe pay.reader | jq -c '[.[0].offsets[].committed]'
}

case $1 in
make)
    general='topic_defaults."retention.ms" = "-1"' start
    lg namespace create pay. --owner User:payments --limit partitions=20
    lg topic create pay.large -p 2
    lg topic create pay.small -c cleanup.policy=compact
    awk 'BEGIN { for (i = 0; i < 600; i++) printf "%d:%08000d\n", i, i }' | lg produce pay.large -K :
    seq 10 | sed 's/.*/&:before/' | lg produce pay.small -K :
    lg consume pay.small --group pay.reader -b -n 4
    content >"$folder/point.txt"

    lg backup create --retention 366d
    lg backup copy --to "file://$work/copy"
    seq 11 15 | sed 's/.*/&:after/' | lg produce pay.small -K :
    content >"$folder/cluster.txt"

    stop KILL
    # The point must not expire in the archive.
    sed -i 's/"expires_ms":[0-9]*/"expires_ms":4102444800000/' bucket/private/points/*
    mv copy bucket/copy
    pack
    ;;
verify)
    unpack
    mv bucket/copy copy
    lg backup verify --from "file://$work/copy" --checksums >/dev/null
    lg backup restore --from "file://$work/copy" --to "file://$work/restored" >/dev/null

    start
    content | diff "$folder/cluster.txt" - >&2

    # The cluster has another URL now, so its new point must not displace the old one.
    lg backup create >/dev/null
    lg backup copy --to "file://$work/copy" --keep 1 >/dev/null
    lg --json backup list --from "file://$work/copy" | jq length | diff <(echo 2) - >&2

    stop KILL
    rm -rf bucket && mv restored bucket
    start
    content | diff "$folder/point.txt" - >&2
    ;;
esac
