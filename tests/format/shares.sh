#!/usr/bin/env bash
# A bucket of format 8 after SIGKILL: share groups with a member, with records in every state, and with a dead letter topic.
# `shares.sh make FOLDER` writes cluster.tar.zst and cluster.txt with $LOCKGATE; `shares.sh verify FOLDER` compares them.
set -euo pipefail
# shellcheck source=tests/format/one-broker.sh
. "$(dirname "$0")/one-broker.sh"

# Neither a member nor a lock may expire on a slow machine.
general='[share_groups]
session_timeout_ms = 3600000
max_session_timeout_ms = 3600000
record_lock_duration_ms = 3600000
max_record_lock_duration_ms = 3600000'

consume() { timeout 120 "$LOCKGATE" --cluster "file://$work/bucket" consume "$@"; }
work_on() { # count, acknowledgement, more options
    consume jobs --group workers --share --max-messages "$1" --acknowledge "$2" -f '%o:%d ' "${@:3}"
}
expect() { # expected, found
    [ "$1" = "$2" ] || { echo "expected '$1', found '$2'" >&2; exit 1; }
}
dead_letters() { # count; waits for them
    consume dlq.jobs -b --max-messages "$1" -f '%o %k %v %h\n'
}

content() {
    dead_letters 2
    lg --json group list | jq -c '.[] | [.group, .group_type, .state]'
    for group in workers idle; do
        lg --json group describe $group |
            jq -c '.[] | (.members[] | [.member_id, .client_id, .host, .assignment]), (.offsets[] | [.topic, .partition, .committed, .lag])'
    done
    lg --json config describe --group workers | jq -c '.[] | select(.name | test("^errors|count")) | [.name, .value]'
}

case $1 in
make)
    start 'balance = false'
    lg topic create jobs other -c retention.ms=-1
    lg topic create dlq.jobs -c retention.ms=-1 -c errors.deadletterqueue.group.enable=true
    lg config set --group workers share.delivery.count.limit=7 errors.deadletterqueue.topic.name=dlq.jobs \
        errors.deadletterqueue.copy.record.enable=true
    for offset in $(seq 0 8); do
        if [ "$offset" = 3 ]; then printf '3:%0500000d\n' 0; else echo "$offset:job $offset"; fi
    done | lg produce jobs -K : --compression zstd
    expect '0:1 1:1 ' "$(work_on 2 accept --from-beginning)"
    expect '2:1 ' "$(work_on 1 reject)"
    # This member holds offset 3, which does not fit into the pipe. So the later records are stored as ranges above the start offset.
    exec 3< <(exec "$LOCKGATE" --cluster "file://$work/bucket" consume jobs --group workers --share --max-messages 1)
    holder=$!
    read -r -n 1 <&3
    expect '4:1 5:1 ' "$(work_on 2 accept)"
    expect '6:1 ' "$(work_on 1 reject)"
    expect '7:1 ' "$(work_on 1 release)"
    expect '7:2 ' "$(work_on 1 release)"
    # Start offsets that were set, and the tombstones of offsets and of a group.
    for group in idle deleted; do
        lg group reset-offsets $group --share --topic jobs --to-offset 5
        lg group reset-offsets $group --topic other --to-earliest
    done
    lg group delete-offsets idle --topic other
    lg group delete deleted
    content >"$folder/cluster.txt"
    stop KILL
    kill -9 "$holder"
    pack
    ;;
verify)
    unpack
    start 'balance = false'
    content | diff "$folder/cluster.txt" - >&2
    # Locks are not stored. Accepted and rejected records do not return, and a released one keeps its count.
    expect '3:1 ' "$(work_on 1 accept)"
    expect '7:3 8:1 ' "$(work_on 2 reject)"
    # Copies need the rights of the user who is stored with the group's configs.
    expect 'job 7,job 8' "$(dead_letters 4 | tail -n 2 | cut -d ' ' -f 3,4 | sort | paste -sd ,)"
    ;;
esac
