#!/usr/bin/env bash
# Sourced by the tests of the chart within `node`.
source tests/containers/common.sh

# Gives the node a default StorageClass, and three more volumes of it.
add_volumes() {
    kubectl apply --filename - >/dev/null <<END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: { name: local, annotations: { storageclass.kubernetes.io/is-default-class: "true" } }
provisioner: kubernetes.io/no-provisioner
END
    for _ in 1 2 3; do
        kubectl create --filename - >/dev/null <<END
apiVersion: v1
kind: PersistentVolume
metadata: { generateName: local- }
spec:
  storageClassName: local
  accessModes: [ReadWriteOnce]
  capacity: { storage: 4Gi }
  local: { path: $(mktemp -d -p "$DISK" volume.XXXXXX) }
  nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/hostname, operator: Exists }] }] } }
END
    done
}

# Lets the pods and the node find the Service of the release lockgate by its name.
publish_service() {
    echo "$(kubectl get service lockgate --output 'jsonpath={.spec.clusterIP}') lockgate.default.svc" | tee "$WORK/names/services" >"$WORK/hosts"
    echo "127.0.0.1 localhost" >>"$WORK/hosts"
}

has_pods() { # number
    [ "$(kubectl get pods --selector app.kubernetes.io/name=lockgate --output name | wc -l)" = "$1" ]
}

# Prints the example of values in docs/kubernetes.md that begins with a comment.
example() { sed -n "/^# $1\$/,/^\`\`\`/p" docs/kubernetes.md | sed '$d' | grep .; }

# Runs the block of commands in docs/kubernetes.md that begins with a text.
run_shown() { # text
    local commands
    commands=$(sed -n "s#values.yaml#$WORK/&#; /^    $1/,/^\$/p" docs/kubernetes.md | sed '/^$/q')
    [ -n "$commands" ] || fail "docs/kubernetes.md does not show: $1"
    bash -exc "$commands"
}

# Writes ten numbers a second to the topic orders, until stop_producer.
start_producer() {
    rm -f "$WORK/stop"
    for number in $(seq 20000); do
        [ ! -e "$WORK/stop" ] || break
        echo "$number"
        sleep 0.1
    done | tee "$WORK/sent" | lockgate produce orders &
    producer=$!
}

stop_producer() {
    touch "$WORK/stop"
    wait "$producer"
    # The producer knows the brokers, but the Service has them only after their next probe.
    eventually lockgate topic list
}

has_all_sent() { # arguments of lockgate
    lockgate "$@" consume orders --from-beginning --exit-at-end | sort -n | diff - "$WORK/sent"
}

# Leaves nothing for the next release, which has the same name.
uninstall() {
    helm uninstall lockgate --wait
    eventually has_pods 0
    kubectl delete persistentvolumeclaims,configmaps --selector app.kubernetes.io/instance=lockgate
}
