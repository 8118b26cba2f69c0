# Values of a Cresset hub. docs/guides/kubernetes.md goes through them.

image:
  # Required: the image that you built from deploy/container/Containerfile.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# true: the pods idle with their volumes and keys, for enrolment, restore, repair and migration.
maintenance: false

# More than 1 needs PostgreSQL. One pod is the writer, and the others are standbys.
replicas: 1

keys:
  # pkcs11, or file for a trial.
  kind: pkcs11
  # Required for pkcs11: the path of the module in the image.
  module: ""
  # The token's label.
  label: cresset
  # Required for pkcs11: a Secret with the key `pin`.
  pinSecret: ""

# With `hosts`, the hub keeps its store in PostgreSQL instead of on its data volume.
postgres:
  # Every server of the cluster, as HOST or HOST:PORT.
  hosts: []
  name: cresset
  user: cresset
  # Required: a Secret with the key `password`.
  passwordSecret: ""
  # Required: a Secret with the key `ca.crt`, the authority of the servers' certificates.
  caSecret: ""
  # true accepts a server without a synchronous replica, for a trial.
  singleServer: false

# An empty storageClass is the cluster's default.
volumes:
  # Each pod has its own data and fence. Use ReadWriteOnce only if the storage driver lacks ReadWriteOncePod.
  data: {size: 100Gi, storageClass: "", accessMode: ReadWriteOncePod}
  fence: {size: 1Gi, storageClass: "", accessMode: ReadWriteOncePod}
  # All pods mount these two, so standbys need ReadWriteMany. `shared` holds attachments and key files.
  shared: {size: 20Gi, storageClass: "", accessMode: ReadWriteOnce, existingClaim: ""}
  backups: {size: 200Gi, storageClass: "", accessMode: ReadWriteOnce, existingClaim: ""}

backup:
  # 0 turns the backups off.
  everyHours: 24
  # Older backups are deleted after a good one. 0 keeps all.
  keepDays: 30
  # Below /var/backups/cresset.
  directory: hub

# `from` lists who may connect, as peers of a NetworkPolicy; an empty list admits nobody.
# `tlsSecret` is a Secret of type kubernetes.io/tls; without one, the hub makes a self-signed certificate.

# Other hubs, on port 7443. The hub itself admits only those of the roster.
peers:
  service: {type: ClusterIP, annotations: {}}
  from:
    - ipBlock: {cidr: 0.0.0.0/0}
    - namespaceSelector: {}

# The HTTPS API, on port 8443.
api:
  service: {type: ClusterIP, annotations: {}}
  from: []
  tlsSecret: ""

# The web console, on port 8444.
console:
  enabled: false
  service: {type: ClusterIP, annotations: {}}
  from: []
  tlsSecret: ""

# Metrics and health pages, on port 9464. They have no authentication.
metrics:
  from: []

networkPolicy:
  enabled: true
  # Required with PostgreSQL: its servers, as peers of a NetworkPolicy.
  postgres: []
  # DNS (OpenShift's listens on 5353), other hubs and the issuing service.
  egress:
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}, {port: 5353, protocol: UDP}, {port: 5353, protocol: TCP}]
    - ports: [{port: 7443, protocol: TCP}, {port: 7480, protocol: TCP}]
  # Further rules: a network HSM, MISP servers, feeds, mail, the identity provider.
  extraEgress: []

# Further settings, in the TOML of docs/reference/configuration.md.
config: ""

# Names of Secrets with the files that `config` names. Each appears as /run/secrets/NAME/KEY.
secrets: []

# What a vendor's PKCS#11 module or a transfer directory needs.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# The user and group of the processes, and the group of the volumes. Do not change it after the installation.
# On OpenShift, which assigns them, set it to null.
userId: 10001

resources:
  requests: {cpu: "2", memory: 4Gi}

podAnnotations: {}
nodeSelector: {}
tolerations: []
# Default with standbys: no two pods on one node.
affinity: {}
