# Three Thalweg brokers on Kubernetes 1.28 or newer. Set `image` and KAFKA_ZOOKEEPER_CONNECT, and write their login for your ZooKeeper
# to broker-jaas.conf, as in docs/security.md. Then run this in bash:
#
#   namespace=default
#   scripts/issue-certificate server localhost thalweg "thalweg.$namespace.svc" "*.thalweg.$namespace.svc"
#   scripts/issue-certificate client admin
#   kubectl -n $namespace create secret generic thalweg-certificates --from-file=certificates/server --from-file=broker-jaas.conf
#   kubectl -n $namespace apply -f config/kubernetes.yaml
#
# Clients in the same namespace connect to thalweg:9092, with the settings in certificates/clients/admin/client.properties. Give each
# application a certificate of its own, as in docs/install.md.
#
# Do not apply this file over a cluster without TLS, whose pods could not reach the new ones.
# For a new cluster, use kubernetes-etcd.yaml, which needs no ZooKeeper.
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
  KAFKA_OPTS: -Djava.security.auth.login.config=/etc/kafka/secrets/broker-jaas.conf
  # Only this login may change the brokers' nodes in ZooKeeper.
  KAFKA_ZOOKEEPER_SET_ACL: "true"
---
apiVersion: v1
kind: Service
metadata:
  name: thalweg
spec:
  clusterIP: None
  # A broker becomes ready only after the controller has connected to it by name. During a ZooKeeper outage no broker is
  # ready, although all of them serve clients.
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
          image: thalweg:0.5.0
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
            - {name: KAFKA_CLUSTER_MODE, value: zookeeper}
            - {name: KAFKA_ZOOKEEPER_CONNECT, value: "zookeeper:2181"}
            - {name: KAFKA_LISTENERS, value: "SSL://:9092"}
            - {name: KAFKA_ADVERTISED_LISTENERS, value: "SSL://$(POD_NAME).thalweg.$(POD_NAMESPACE).svc:9092"}
            - {name: KAFKA_DEFAULT_REPLICATION_FACTOR, value: "3"}
            - {name: KAFKA_MIN_INSYNC_REPLICAS, value: "2"}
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
          # Fails for a failed disk or a shard that does not respond within 3 s, but not for a ZooKeeper outage.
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
