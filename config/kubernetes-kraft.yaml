# Three Thalweg brokers and three KRaft controllers of Apache Kafka on Kubernetes 1.28 or newer. Set the brokers' `image` and
# CLUSTER_ID, then run this in bash:
#
#   namespace=default
#   scripts/issue-certificate server thalweg-controller-{0,1,2}.thalweg-controller \
#     localhost thalweg "thalweg.$namespace.svc" "*.thalweg.$namespace.svc"
#   scripts/issue-certificate client admin
#   kubectl -n $namespace create secret generic thalweg-certificates --from-file=certificates/server
#   kubectl -n $namespace apply -f config/kubernetes-kraft.yaml
#
# Clients in the same namespace connect to thalweg:9092, with the settings in certificates/clients/admin/client.properties. Give each
# application a certificate of its own, as in docs/install.md.
#
# Do not apply this file over a cluster without TLS, whose pods could not reach the new ones, or over one of kubernetes.yaml,
# which has the same names: docs/migrate.md moves one to KRaft.
apiVersion: v1
kind: ConfigMap
metadata:
  name: thalweg-login
# How controllers, brokers and clients log in. The files are those of the Secret thalweg-certificates.
data:
  KAFKA_SECURITY_INTER_BROKER_PROTOCOL: SSL
  KAFKA_SSL_CLIENT_AUTH: required
  KAFKA_SSL_KEYSTORE_TYPE: PEM
  KAFKA_SSL_KEYSTORE_LOCATION: /etc/kafka/secrets/identity.pem
  KAFKA_SSL_TRUSTSTORE_TYPE: PEM
  KAFKA_SSL_TRUSTSTORE_LOCATION: /etc/kafka/secrets/trusted.pem
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: thalweg-cluster
# The settings of both the controllers and the brokers.
data:
  # Each node formats its empty volume with this id. `kafka-storage.sh random-uuid` prints a new one.
  CLUSTER_ID: dGhhbHdlZy1leGFtcGxlAA
  KAFKA_CONTROLLER_QUORUM_VOTERS: "1000@thalweg-controller-0.thalweg-controller:9090,\
    1001@thalweg-controller-1.thalweg-controller:9090,\
    1002@thalweg-controller-2.thalweg-controller:9090"
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:SSL,SSL:SSL
  KAFKA_DEFAULT_REPLICATION_FACTOR: "3"
  KAFKA_MIN_INSYNC_REPLICAS: "2"
---
apiVersion: v1
kind: Service
metadata:
  name: thalweg-controller
spec:
  clusterIP: None
  # The controllers must find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: thalweg-controller
  ports:
    - {name: controller, port: 9090}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: thalweg-controller
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: thalweg-controller
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: thalweg-controller
spec:
  serviceName: thalweg-controller
  # The quorum is static, so this must match KAFKA_CONTROLLER_QUORUM_VOTERS.
  replicas: 3
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: thalweg-controller
  template:
    metadata:
      labels:
        app.kubernetes.io/name: thalweg-controller
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: thalweg-controller
      containers:
        - name: controller
          image: apache/kafka:4.4.0
          ports:
            - {name: controller, containerPort: 9090}
          envFrom:
            - configMapRef: {name: thalweg-login}
            - configMapRef: {name: thalweg-cluster}
          env:
            - name: POD_INDEX
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - {name: KAFKA_NODE_ID, value: "100$(POD_INDEX)"}
            - {name: KAFKA_PROCESS_ROLES, value: controller}
            - {name: KAFKA_LISTENERS, value: "CONTROLLER://:9090"}
            # Only servers may log in here, and no clients.
            - {name: KAFKA_SSL_TRUSTSTORE_LOCATION, value: /etc/kafka/secrets/ca.pem}
            # A subdirectory, because a new volume may contain lost+found.
            - {name: KAFKA_LOG_DIRS, value: /var/lib/kafka/data/metadata}
            - {name: KAFKA_HEAP_OPTS, value: -Xmx512m}
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 1Gi}
          readinessProbe:
            tcpSocket: {port: controller}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /var/lib/kafka/data}
            - {name: certificates, mountPath: /etc/kafka/secrets, readOnly: true}
      volumes:
        - name: certificates
          secret: {secretName: thalweg-certificates, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
---
apiVersion: v1
kind: Service
metadata:
  name: thalweg
spec:
  clusterIP: None
  # While the controllers have no quorum, no broker is ready, although all of them serve clients.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: thalweg
  ports:
    - {name: kafka, port: 9092}
    - {name: metrics, port: 9405}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: thalweg
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: thalweg
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: thalweg
spec:
  serviceName: thalweg
  replicas: 3
  # After an outage no broker waits for another to start.
  podManagementPolicy: Parallel
  # A rolling update ignores the disruption budget, and would stop a pod while another is down. docs/install.md has the steps of an update.
  updateStrategy:
    type: OnDelete
    # Without this, kubectl cannot apply the change to a set that has rolling updates.
    rollingUpdate: null
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: thalweg
  template:
    metadata:
      labels:
        app.kubernetes.io/name: thalweg
    spec:
      # A service named kafka would add variables such as KAFKA_PORT.
      enableServiceLinks: false
      automountServiceAccountToken: false
      # Covers the preStop hook and the controlled shutdown.
      terminationGracePeriodSeconds: 600
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        # The broker then uses epoll. For io_uring, see docs/install.md.
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: thalweg
      containers:
        - name: broker
          image: thalweg:0.5.0
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: metrics, containerPort: 9405}
          envFrom:
            - configMapRef: {name: thalweg-login}
            - configMapRef: {name: thalweg-cluster}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: KAFKA_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - {name: KAFKA_PROCESS_ROLES, value: broker}
            - {name: KAFKA_LISTENERS, value: "SSL://:9092"}
            - {name: KAFKA_ADVERTISED_LISTENERS, value: "SSL://$(POD_NAME).thalweg.$(POD_NAMESPACE).svc:9092"}
            - {name: KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR, value: "3"}
            - {name: KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR, value: "3"}
          # The CPU limit sets the number of shards.
          resources:
            requests: {cpu: "2", memory: 2Gi}
            limits: {cpu: "2", memory: 2Gi}
          # Allows 30 minutes for recovery and for joining the cluster.
          startupProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            failureThreshold: 900
          # Fails for a failed disk or a shard that does not respond within 3 s, but not for an outage of the controllers.
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Tolerates a controller failover.
          # A pod is ready only once it has caught up, so the disruption budget protects the other replicas until then.
          readinessProbe:
            httpGet: {path: /readyz/in-sync, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 4
          lifecycle:
            # For a pod that is deleted in spite of the budget. It waits up to 3 minutes until all replicas are known to be in sync.
            preStop:
              exec:
                command:
                  - bash
                  - -c
                  - |
                    until found=$(timeout 20 kafka-topics.sh --bootstrap-server localhost:9092 \
                      --command-config /etc/kafka/secrets/client.properties --describe --under-replicated-partitions) &&
                      [ -z "$found" ] || [ $SECONDS -ge 180 ]; do sleep 2; done
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /var/lib/thalweg}
            - {name: certificates, mountPath: /etc/kafka/secrets, readOnly: true}
      volumes:
        - name: certificates
          secret: {secretName: thalweg-certificates, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 100Gi
