# Three Thalweg brokers and three etcd members on Kubernetes 1.28 or newer. Set the brokers' `image`, then run this in bash:
#
#   namespace=default
#   scripts/issue-certificate server thalweg-etcd-{0,1,2}.thalweg-etcd "*.thalweg-etcd.$namespace.svc" \
#     localhost thalweg "thalweg.$namespace.svc" "*.thalweg.$namespace.svc"
#   scripts/issue-certificate client admin
#   kubectl -n $namespace create secret generic thalweg-certificates --from-file=certificates/server
#   kubectl -n $namespace apply -f config/kubernetes-etcd.yaml
#
# Clients in the same namespace connect to thalweg:9092, with the settings in certificates/clients/admin/client.properties. Give each
# application a certificate of its own, as in docs/install.md.
#
# Do not apply this file over a cluster without TLS, whose pods could not reach the new ones, or over one of the other samples,
# which have the same names: docs/migrate.md moves the metadata.
apiVersion: v1
kind: ConfigMap
metadata:
  name: thalweg-login
# How brokers and their clients log in. The files are those of the Secret thalweg-certificates.
data:
  KAFKA_SECURITY_INTER_BROKER_PROTOCOL: SSL
  KAFKA_SSL_CLIENT_AUTH: required
  KAFKA_SSL_KEYSTORE_TYPE: PEM
  KAFKA_SSL_KEYSTORE_LOCATION: /etc/kafka/secrets/identity.pem
  KAFKA_SSL_TRUSTSTORE_TYPE: PEM
  KAFKA_SSL_TRUSTSTORE_LOCATION: /etc/kafka/secrets/trusted.pem
  KAFKA_ETCD_SSL_KEYSTORE_LOCATION: /etc/kafka/secrets/identity.pem
  KAFKA_ETCD_SSL_TRUSTSTORE_LOCATION: /etc/kafka/secrets/ca.pem
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: thalweg-etcd
# Only the brokers and its own members reach etcd, if the network plugin enforces policies.
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: thalweg-etcd
  ingress:
    - from:
        - podSelector:
            matchExpressions:
              - {key: app.kubernetes.io/name, operator: In, values: [thalweg, thalweg-etcd]}
---
apiVersion: v1
kind: Service
metadata:
  name: thalweg-etcd
spec:
  clusterIP: None
  # The members must find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: thalweg-etcd
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: thalweg-etcd
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: thalweg-etcd
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: thalweg-etcd
spec:
  serviceName: thalweg-etcd
  # This must match --initial-cluster.
  replicas: 3
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: thalweg-etcd
  template:
    metadata:
      labels:
        app.kubernetes.io/name: thalweg-etcd
    spec:
      # etcd reads ETCD_* variables, which a service named etcd would add.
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
                    app.kubernetes.io/name: thalweg-etcd
      containers:
        - name: etcd
          image: gcr.io/etcd-development/etcd:v3.7.5
          command:
            - etcd
            - --name=$(POD_NAME)
            # A subdirectory, because a new volume may contain lost+found.
            - --data-dir=/var/lib/etcd/data
            - --listen-client-urls=https://0.0.0.0:2379
            - --listen-peer-urls=https://0.0.0.0:2380
            - --advertise-client-urls=https://$(POD_NAME).thalweg-etcd:2379
            - --initial-advertise-peer-urls=https://$(POD_NAME).thalweg-etcd:2380
            - "--initial-cluster=thalweg-etcd-0=https://thalweg-etcd-0.thalweg-etcd:2380,\
              thalweg-etcd-1=https://thalweg-etcd-1.thalweg-etcd:2380,\
              thalweg-etcd-2=https://thalweg-etcd-2.thalweg-etcd:2380"
            # Clients and peers need the servers' certificate.
            - --client-cert-auth
            - --trusted-ca-file=/etc/certificates/ca.pem
            - --cert-file=/etc/certificates/identity.pem
            - --key-file=/etc/certificates/identity.pem
            - --peer-client-cert-auth
            - --peer-trusted-ca-file=/etc/certificates/ca.pem
            - --peer-cert-file=/etc/certificates/identity.pem
            - --peer-key-file=/etc/certificates/identity.pem
            # For the probe, which has no certificate. This port serves only health checks and metrics.
            - --listen-metrics-urls=http://0.0.0.0:2381
            # By default etcd keeps all history, until its quota is full.
            - --auto-compaction-retention=1h
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          resources:
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 1Gi}
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
            - {name: certificates, mountPath: /etc/certificates, readOnly: true}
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
  # While etcd has no quorum, no broker is ready, although all of them serve clients.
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
      terminationGracePeriodSeconds: 300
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
          image: thalweg:0.5.0-dev
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: metrics, containerPort: 9405}
          envFrom:
            - configMapRef: {name: thalweg-login}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: KAFKA_BROKER_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: KAFKA_ETCD_ENDPOINTS
              value: "https://thalweg-etcd-0.thalweg-etcd.$(POD_NAMESPACE).svc:2379,\
                https://thalweg-etcd-1.thalweg-etcd.$(POD_NAMESPACE).svc:2379,\
                https://thalweg-etcd-2.thalweg-etcd.$(POD_NAMESPACE).svc:2379"
            - {name: KAFKA_LISTENERS, value: "SSL://:9092"}
            - {name: KAFKA_ADVERTISED_LISTENERS, value: "SSL://$(POD_NAME).thalweg.$(POD_NAMESPACE).svc:9092"}
            - {name: KAFKA_DEFAULT_REPLICATION_FACTOR, value: "3"}
            - {name: KAFKA_MIN_INSYNC_REPLICAS, value: "2"}
            - {name: KAFKA_SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR, value: "3"}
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
          # Fails for a failed disk or a shard that does not respond within 3 s, but not for an outage of etcd.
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
