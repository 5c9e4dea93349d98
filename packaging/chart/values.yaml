# docs/kubernetes.md explains the tasks. A change that reaches a pod's template restarts those pods, one at a time.

# No image is published. Build it with scripts/package, and push it to your registry.
image:
  repository: thalweg
  # By default, the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets, for all images.
  pullSecrets: []

# The number of brokers, at least 3. Before it is lowered, a hook moves all replicas off the brokers that leave.
replicas: 3

# Broker settings of docs/configuration.md. A dynamic setting that you have changed with kafka-configs.sh overrides these.
settings:
  default.replication.factor: 3
  min.insync.replicas: 2
  offsets.topic.replication.factor: 3
  share.coordinator.state.topic.replication.factor: 3
  transaction.state.log.replication.factor: 3
# More variables, as in a container's `env`. Use them for settings whose values come from a Secret.
env: []

# The CPU limit sets the number of shards.
resources:
  requests: {cpu: "2", memory: 2Gi}
  limits: {cpu: "2", memory: 2Gi}
# Neither can change after the installation.
storage:
  size: 100Gi
  className: ""
nodeSelector: {}
tolerations: []
priorityClassName: ""
# Change one to restart the brokers.
podAnnotations: {}
# With false, two brokers or two etcd members may share a node if there is no other.
separateNodes: true
# A broker whose pod is deleted goes on serving until the cluster lets it stop, but at most until 2 minutes before the end of this period.
terminationGracePeriodSeconds: 1800
# For io_uring: the path of Thalweg's seccomp.json below /var/lib/kubelet/seccomp on each node. Without it, brokers use epoll.
seccompProfile: ""

racks:
  # Spreads brokers and etcd members evenly over zones, and makes a broker's zone its rack. Nodes without a zone are not used.
  enabled: true
  # pod:  the pod's own label, which Kubernetes sets from 1.35 on
  # node: an init container reads the node, for which the chart creates a ClusterRole
  # auto: by the version of Kubernetes
  source: auto

tls:
  # The certificate of the brokers and of etcd. By default, RELEASE-tls.
  secretName: ""
  # Its subject, which is a super user. It must have no common name.
  subject: O=thalweg
  # With a name, the chart asks this issuer of cert-manager for that Secret.
  issuer:
    name: ""
    kind: Issuer
  # The authorities that brokers and etcd trust, as PEM text, in place of the Secret's. Set it to change the authority.
  authorities: ""
  # Keys of the Secret.
  files:
    key: tls.key
    certificate: tls.crt
    # Whoever has a certificate from this authority can write to etcd, so it must sign nothing else.
    authority: ca.crt
    # For logins.method=certificate: the authority above, followed by that of the clients.
    listenerAuthorities: ""

logins:
  # scram:       clients log in with SCRAM-SHA-512 at port 9093
  # certificate: clients log in with a certificate at port 9092
  method: scram
  # For scram: a Secret whose keys are user names, and whose values are their passwords. By default, RELEASE-users.
  secretName: ""
  # With false, every client that has logged in may do everything.
  acls: true
  # With certificates, a name is a subject, such as CN=admin.
  superUsers: [admin]

# A listener for clients outside Kubernetes, with the same logins. It has a Service for each broker, and one for bootstrapping.
external:
  enabled: false
  # Broker N advertises RELEASE-N.DOMAIN, and clients bootstrap at RELEASE.DOMAIN.
  domain: ""
  # Of the Services, and advertised.
  port: 9094
  # LoadBalancer, or ClusterIP for a gateway of your own that routes TLS by its server name.
  type: LoadBalancer
  annotations: {}
  # For LoadBalancer: the clients' address ranges. 0.0.0.0/0 admits everyone.
  sourceRanges: []

# Objects for the Prometheus Operator.
monitoring:
  # A PodMonitor for the brokers.
  scrape: false
  # A PrometheusRule with Thalweg's alerts.
  alerts: false
  # The labels by which your Prometheus selects them.
  labels: {}

etcd:
  image: gcr.io/etcd-development/etcd:v3.7.5
  # 3 or 5. Like the storage, it cannot change after the installation.
  replicas: 3
  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 1Gi}
  storage:
    size: 10Gi
    className: ""
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  # Change one to restart the members.
  podAnnotations: {}

# The Jobs that restart pods, empty brokers and create users.
hooks:
  # By default, registry.k8s.io/kubectl in the minor version of Kubernetes. The init container for racks uses it too.
  kubectlImage: ""
  nodeSelector: {}
  tolerations: []
