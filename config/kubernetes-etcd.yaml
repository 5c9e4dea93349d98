# Three Thalweg brokers and three etcd members on Kubernetes 1.28 or newer. This file is rendered from the Helm chart in packaging/chart,
# which also has racks, passwords, external access and automatic updates: see docs/kubernetes.md.
#
# Put your registry into both lines that name the image `thalweg`, then run this in bash:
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
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: thalweg-etcd
# Only the brokers and its own members reach etcd, if the network plugin enforces policies. The hooks may ask for its health.
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: thalweg-etcd
  ingress:
    - from:
        - podSelector:
            matchExpressions:
              - {key: app.kubernetes.io/name, operator: In, values: [thalweg, thalweg-etcd]}
    - from:
        - podSelector: {matchLabels: {app.kubernetes.io/name: thalweg-hook}}
      ports:
        - port: 2381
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
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: thalweg-etcd
spec:
  serviceName: thalweg-etcd
  # This must match MEMBERS.
  replicas: 3
  podManagementPolicy: Parallel
  updateStrategy:
    type: OnDelete
    # Without this, kubectl cannot apply the change to a set that has rolling updates.
    rollingUpdate: null
  selector:
    matchLabels:
      app.kubernetes.io/name: thalweg-etcd
  template:
    metadata:
      labels:
        app.kubernetes.io/name: thalweg-etcd
    spec:
      # A Service named kafka or etcd would add variables that look like settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: {matchLabels: {app.kubernetes.io/name: thalweg-etcd}}
      automountServiceAccountToken: false
      initContainers:
        # The images of etcd and kubectl have no shell.
        - name: tools
          image: thalweg:0.5.0
          imagePullPolicy: IfNotPresent
          command: [cp, /usr/bin/busybox, /tools/]
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tools, mountPath: /tools}
      containers:
        - name: etcd
          image: gcr.io/etcd-development/etcd:v3.7.5
          command:
            - /tools/busybox
            - sh
            - -c
            - |
              # Starts an etcd member with the flags in $@. A member without data has two safe ways to start, and waits until one is open:
              #   - The others have a quorum. It replaces its former self, whose votes and log it has forgotten.
              #   - Every other member says that it has no data either. They found a new cluster.
              set -u
              trap 'exit 143' TERM
              # A subdirectory, because a new volume may contain lost+found.
              data=$VOLUME/data
              peer_url=https://$POD_NAME.$SERVICE:2380
              cluster='' others='' endpoints=''
              for index in $(seq 0 $((MEMBERS - 1))); do
                member=$SERVICE-$index
                cluster=${cluster:+$cluster,}$member=https://$member.$SERVICE:2380
                [ "$member" != "$POD_NAME" ] || continue
                others="$others $member.$SERVICE"
                endpoints=${endpoints:+$endpoints,}https://$member.$SERVICE:2379
              done
              # The revision of a store to which nothing has ever been written.
              empty='etcd_debugging_mvcc_current_revision 1'
              
              # The option -T crashes the wget of Debian's BusyBox.
              metrics_of() { timeout 2 wget -qO- "http://$1:2381/metrics" 2>/dev/null; }
              control() { ETCDCTL_ENDPOINTS=$endpoints etcdctl --dial-timeout=2s --command-timeout=5s "$@"; }
              
              others_are_empty() { for host in $others; do metrics_of "$host" | grep -qxF "$empty" || return 1; done; }
              others_have_a_leader() {
                for host in $others; do ! metrics_of "$host" | grep -qx 'etcd_server_has_leader 1' || return 0; done
                return 1
              }
              
              # Each step may be repeated after a crash. etcd refuses a change of members that would endanger its quorum.
              replace_member() {
                listed=$(control member list) || return 1
                former=$(echo "$listed" | awk -F ', ' -v url="$peer_url" '$4 == url { print $1 }')
                [ -z "$former" ] || control member remove "$former" || return 1
                added=$(control member add "$POD_NAME" --peer-urls="$peer_url") || return 1
                cluster=$(echo "$added" | sed -n 's/^ETCD_INITIAL_CLUSTER="\(.*\)"$/\1/p')
              }
              
              await_cluster() {
                echo "This member has no data. It waits until the other members have a quorum, or all of them are empty too."
                # Until etcd serves that port, this tells the others the same as an empty etcd would.
                mkdir -p "$VOLUME/waiting" && echo "$empty" >"$VOLUME/waiting/metrics" || exit 1
                httpd -f -p 2381 -h "$VOLUME/waiting" &
                until
                  if others_have_a_leader; then state=existing && replace_member; else state=new && others_are_empty; fi
                do sleep 1; done
                kill $! && wait $! 2>/dev/null
                rm -r "$VOLUME/waiting"
              }
              
              # docs/kubernetes.md describes how to put a snapshot there. The former data is kept.
              restore_snapshot() {
                until
                  rm -rf "$VOLUME/restoring"
                  etcdutl snapshot restore "$VOLUME/restore.db" --name="$POD_NAME" --data-dir="$VOLUME/restoring" --initial-cluster="$cluster" \
                    --initial-advertise-peer-urls="$peer_url"
                do
                  # The container keeps running, so that it can be given another file.
                  echo "The snapshot $VOLUME/restore.db cannot be restored, and the data is unchanged. Replace that file, or remove it."
                  sleep 5
                  [ -e "$VOLUME/restore.db" ] || { rm -rf "$VOLUME/restoring"; return; }
                done
                [ ! -e "$data" ] || mv "$data" "$data.$(date +%s)" || exit 1
                mv "$VOLUME/restoring" "$data" && mv "$VOLUME/restore.db" "$VOLUME/restored.db" || exit 1
              }
              
              state=existing
              [ ! -e "$VOLUME/restore.db" ] || restore_snapshot
              [ -d "$data/member/wal" ] || await_cluster
              exec etcd --name="$POD_NAME" --data-dir="$data" --advertise-client-urls="https://$POD_NAME.$SERVICE:2379" \
                --initial-advertise-peer-urls="$peer_url" --initial-cluster="$cluster" --initial-cluster-state="$state" "$@"
            - start-etcd
          args:
            - --listen-client-urls=https://0.0.0.0:2379
            - --listen-peer-urls=https://0.0.0.0:2380
            # Clients and peers need the servers' certificate.
            - --client-cert-auth
            - --trusted-ca-file=/etc/kafka/secrets/ca.pem
            - --cert-file=/etc/kafka/secrets/identity.pem
            - --key-file=/etc/kafka/secrets/identity.pem
            - --peer-client-cert-auth
            - --peer-trusted-ca-file=/etc/kafka/secrets/ca.pem
            - --peer-cert-file=/etc/kafka/secrets/identity.pem
            - --peer-key-file=/etc/kafka/secrets/identity.pem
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
            - {name: SERVICE, value: thalweg-etcd}
            - {name: MEMBERS, value: "3"}
            - {name: VOLUME, value: /var/lib/etcd}
            - {name: ETCDCTL_CACERT, value: /etc/kafka/secrets/ca.pem}
            - {name: ETCDCTL_CERT, value: /etc/kafka/secrets/identity.pem}
            - {name: ETCDCTL_KEY, value: /etc/kafka/secrets/identity.pem}
            - {name: ETCDCTL_ENDPOINTS, value: "https://localhost:2379"}
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 256Mi
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
            - {name: certificates, mountPath: /etc/kafka/secrets, readOnly: true}
            - {name: tools, mountPath: /tools, readOnly: true}
      volumes:
        - name: certificates
          secret: {secretName: thalweg-certificates, defaultMode: 0440}
        - {name: tools, emptyDir: {}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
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
apiVersion: v1
kind: ServiceAccount
metadata:
  name: thalweg
---
apiVersion: v1
kind: Service
metadata:
  name: thalweg
spec:
  clusterIP: None
  # While etcd has no quorum, no broker is ready, although all of them serve clients. So does a broker that waits to stop.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: thalweg
  ports:
    - {name: kafka, port: 9092}
    - {name: metrics, port: 9405}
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
  # A rolling update ignores the disruption budget, and would stop a pod while another is down. docs/kubernetes.md describes updates.
  updateStrategy:
    type: OnDelete
    # Without this, kubectl cannot apply the change to a set that has rolling updates.
    rollingUpdate: null
  selector:
    matchLabels:
      app.kubernetes.io/name: thalweg
  template:
    metadata:
      labels:
        app.kubernetes.io/name: thalweg
    spec:
      # A Service named kafka or etcd would add variables that look like settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: {matchLabels: {app.kubernetes.io/name: thalweg}}
      serviceAccountName: thalweg
      automountServiceAccountToken: false
      # Covers the preStop hook and the controlled shutdown.
      terminationGracePeriodSeconds: 1800
      containers:
        - name: broker
          image: thalweg:0.5.0
          imagePullPolicy: IfNotPresent
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: metrics, containerPort: 9405}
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
            # How brokers and their clients log in. The files are those of the Secret thalweg-certificates.
            - {name: KAFKA_ETCD_SSL_KEYSTORE_LOCATION, value: "/etc/kafka/secrets/identity.pem"}
            - {name: KAFKA_ETCD_SSL_KEYSTORE_TYPE, value: "PEM"}
            - {name: KAFKA_ETCD_SSL_TRUSTSTORE_LOCATION, value: "/etc/kafka/secrets/ca.pem"}
            - {name: KAFKA_ETCD_SSL_TRUSTSTORE_TYPE, value: "PEM"}
            - {name: KAFKA_SECURITY_INTER_BROKER_PROTOCOL, value: "SSL"}
            - {name: KAFKA_SSL_CLIENT_AUTH, value: "required"}
            - {name: KAFKA_SSL_KEYSTORE_LOCATION, value: "/etc/kafka/secrets/identity.pem"}
            - {name: KAFKA_SSL_KEYSTORE_TYPE, value: "PEM"}
            - {name: KAFKA_SSL_TRUSTSTORE_LOCATION, value: "/etc/kafka/secrets/trusted.pem"}
            - {name: KAFKA_SSL_TRUSTSTORE_TYPE, value: "PEM"}
            - {name: KAFKA_LISTENERS, value: "SSL://:9092"}
            - {name: KAFKA_ADVERTISED_LISTENERS, value: "SSL://$(POD_NAME).thalweg.$(POD_NAMESPACE).svc:9092"}
            - {name: KAFKA_DEFAULT_REPLICATION_FACTOR, value: "3"}
            - {name: KAFKA_MIN_INSYNC_REPLICAS, value: "2"}
            - {name: KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR, value: "3"}
            - {name: KAFKA_SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR, value: "3"}
            - {name: KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR, value: "3"}
          # The CPU limit sets the number of shards.
          resources:
            limits:
              cpu: "2"
              memory: 2Gi
            requests:
              cpu: "2"
              memory: 2Gi
          # Allows 30 minutes for recovery and for joining the cluster.
          startupProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            failureThreshold: 900
            terminationGracePeriodSeconds: 60
          # Fails for a failed disk or a shard that does not respond within 3 s, but not for an outage of etcd.
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 60
          # Tolerates a controller failover.
          # A pod is ready only once it has caught up, so the disruption budget protects the other replicas until then.
          readinessProbe:
            httpGet: {path: /readyz/in-sync, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 10
          lifecycle:
            preStop:
              exec:
                command:
                  - bash
                  - -c
                  - |
                    # Keeps the broker serving until the cluster lets it stop, for at most $1 seconds. The disruption budget alone is not enough:
                    # a deletion ignores it, and a broker that has just failed or fallen behind still counts as ready.
                    url=http://localhost:9405
                    while [ $SECONDS -lt "$1" ]; do
                      # A broker that is starting, or was emptied, serves no partition. It must not take the stop permit from one that does.
                      metrics=$(wget -qO- $url/metrics) && ! grep -q '^thalweg_partitions [1-9]\|^thalweg_shard_stuck.* 1$' <<<"$metrics" && exit 0
                      # etcd has its own budget, and a drain may have taken a member that returns only when it ends.
                      wget -qO- --post-data= "$url/may-stop?caller=$POD_NAME&keeps-etcd" && exit 0
                      sleep 2
                    done
                    echo "The cluster has not allowed this broker to stop within $1 s." >&2
                    exit 1
                  - pre-stop
                  - "1680"
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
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
