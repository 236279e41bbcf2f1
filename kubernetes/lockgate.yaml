---
# Source: lockgate/templates/disruption-budget.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "lockgate"
  labels:
    app.kubernetes.io/name: lockgate
    app.kubernetes.io/instance: "lockgate"
spec:
  maxUnavailable: 1
  # While the bucket is unavailable, no pod is ready, and only the pods' volumes have the newest records of the journal.
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels:
      app.kubernetes.io/name: lockgate
      app.kubernetes.io/instance: "lockgate"

---
# Source: lockgate/templates/service-account.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: "lockgate"
  labels:
    app.kubernetes.io/name: lockgate
    app.kubernetes.io/instance: "lockgate"
  annotations: {}

---
# Source: lockgate/templates/create-once.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: "lockgate-created"
  labels:
    app.kubernetes.io/name: lockgate
    app.kubernetes.io/instance: "lockgate"
data:
  # Whether a broker that finds no cluster creates an empty one.
  create: "false"

---
# Source: lockgate/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  name: "lockgate"
  labels:
    app.kubernetes.io/name: lockgate
    app.kubernetes.io/instance: "lockgate"
spec:
  selector:
    app.kubernetes.io/name: lockgate
    app.kubernetes.io/instance: "lockgate"
  ports:
    - { name: clients, port: 9093 }
    - { name: operations, port: 9644 }

---
# Source: lockgate/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "lockgate"
  labels:
    app.kubernetes.io/name: lockgate
    app.kubernetes.io/instance: "lockgate"
  annotations: {}
spec:
  replicas: 3
  serviceName: "lockgate"
  # After a power cut, no broker is ready until a second one has started.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  # The volume of a stopped broker may have the last copy of a record.
  persistentVolumeClaimRetentionPolicy: { whenDeleted: Retain, whenScaled: Retain }
  volumeClaimTemplates:
    - metadata: { name: lockgate-journal }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: "4Gi" }
  selector:
    matchLabels:
      app.kubernetes.io/name: lockgate
      app.kubernetes.io/instance: "lockgate"
      lockgate/journal: "true"
  template:
    metadata:
      labels:
        app.kubernetes.io/name: lockgate
        app.kubernetes.io/instance: "lockgate"
        lockgate/journal: "true"
      annotations: {}
    spec:
      serviceAccountName: "lockgate"
      automountServiceAccountToken: false
      # The variables of a Service named lockgate would look like settings.
      enableServiceLinks: false
      # At SIGTERM a broker hands over its shards and finishes its requests.
      terminationGracePeriodSeconds: 180
      securityContext: {"fsGroup":65532,"runAsNonRoot":true,"seccompProfile":{"type":"RuntimeDefault"}}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: lockgate
              app.kubernetes.io/instance: "lockgate"
              lockgate/journal: "true"
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          # The three copies of a journal need different nodes. A single node has no skew, and takes all pods.
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: lockgate
              app.kubernetes.io/instance: "lockgate"
              lockgate/journal: "true"
      nodeSelector: {}
      tolerations: []
      imagePullSecrets: []
      volumes: []
      containers:
        - name: broker
          image: localhost/lockgate:0.6.0
          env:
            - name: POD_IP
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            - name: NODE_IP
              valueFrom: { fieldRef: { fieldPath: status.hostIP } }
            - name: NODE_NAME
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: POD_ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            - name: LOCKGATE_CERTIFICATE_NAMES
              value: "lockgate,lockgate.$(POD_NAMESPACE),lockgate.$(POD_NAMESPACE).svc.cluster.local"
            - name: LOCKGATE_CLUSTER
              value: "s3://my-bucket/kafka"
            - name: LOCKGATE_CLUSTER__ACKNOWLEDGE
              value: "journal"
            - name: LOCKGATE_CLUSTER__ADVERTISED
              value: "$(POD_IP):9094"
            - name: LOCKGATE_CLUSTER__BIND
              value: "0.0.0.0:9094"
            - name: LOCKGATE_CLUSTER__BOOTSTRAP_SERVERS
              value: "lockgate.$(POD_NAMESPACE).svc:9093"
            - name: LOCKGATE_CLUSTER__CREATE
              valueFrom: {"configMapKeyRef":{"key":"create","name":"lockgate-created","optional":true}}
            - name: LOCKGATE_CLUSTER__SHARDS
              value: "4"
            - name: LOCKGATE_CLUSTER__URL
              value: "s3://my-bucket/kafka"
            - name: LOCKGATE_CLUSTER__ZONE
              value: "$(POD_ZONE)"
            - name: LOCKGATE_HTTP__BIND
              value: "0.0.0.0:9644"
            - name: LOCKGATE_HTTP__TLS
              value: "true"
            - name: LOCKGATE_JOURNAL_FOLDER
              value: "/var/lib/lockgate/journal"
            - name: LOCKGATE_LISTENERS__0__ADVERTISED
              value: "$(POD_IP):9093"
            - name: LOCKGATE_LOG__FORMAT
              value: "json"
            - name: LOCKGATE_MACHINE
              value: "$(NODE_NAME)"
          ports:
            - { name: clients, containerPort: 9093 }
            - { name: brokers, containerPort: 9094 }
            - { name: operations, containerPort: 9644 }
          startupProbe:
            httpGet: { scheme: HTTPS, port: operations, path: /healthz }
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: { scheme: HTTPS, port: operations, path: /healthz }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { scheme: HTTPS, port: operations, path: /readyz }
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            # Time for the Services to stop sending new connections here.
            preStop: { sleep: { seconds: 5 } }
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          resources:
            requests:
              cpu: 250m
              memory: 1Gi
          volumeMounts: [{"mountPath":"/var/lib/lockgate","name":"lockgate-journal"}]
