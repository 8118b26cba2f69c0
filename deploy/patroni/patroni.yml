# One of three PostgreSQL servers for a hub; see docs/guides/high-availability.md. Change the names, addresses and passwords.
scope: cresset
name: db-1

# Needs Patroni 3.0.3 or later. With an older one, such as Debian 12's, a primary that wakes from a pause overwrites the leader key, and
# the commits of its successor are rewound.
etcd3:
  hosts: [db-1.example:2379, db-2.example:2379, db-3.example:2379]
  protocol: https
  cacert: /etc/patroni/ca.pem
  cert: /etc/patroni/db-1.pem
  key: /etc/patroni/db-1.key

restapi:
  listen: 0.0.0.0:8008
  connect_address: db-1.example:8008
  cafile: /etc/patroni/ca.pem
  certfile: /etc/patroni/db-1.pem
  keyfile: /etc/patroni/db-1.key
  verify_client: required

# The client certificate of patronictl, and of Patroni when it asks the other servers before a failover.
ctl:
  cacert: /etc/patroni/ca.pem
  certfile: /etc/patroni/db-1.pem
  keyfile: /etc/patroni/db-1.key

bootstrap:
  dcs:
    ttl: 20
    loop_wait: 2
    retry_timeout: 5
    # Both are needed. Without the second, Patroni turns synchronous replication off when no standby is left, and the hub stops.
    synchronous_mode: true
    synchronous_mode_strict: true
    postgresql:
      use_pg_rewind: true
      parameters:
        max_connections: 300
        # Recycled WAL files would keep destroyed data keys.
        wal_recycle: "off"
        # After repeated loss of the primary, a standby can pause this long before it replays what it has received. That adds to the lag
        # of gateway processes.
        wal_retrieve_retry_interval: 500ms
  initdb: [data-checksums, {encoding: UTF8}]

# Once the cluster runs, database.sql creates the hub's role and database.
postgresql:
  listen: 0.0.0.0:5432
  connect_address: db-1.example:5432
  data_dir: /var/lib/postgresql/15/cresset
  bin_dir: /usr/lib/postgresql/15/bin
  # Over TCP, Patroni would reach its own server as `localhost`, which the certificate does not name.
  use_unix_socket: true
  use_unix_socket_repl: true
  authentication:
    superuser: {username: postgres, password: CHANGE-ME, sslmode: verify-full, sslrootcert: /etc/patroni/ca.pem}
    replication: {username: replicator, password: CHANGE-ME, sslmode: verify-full, sslrootcert: /etc/patroni/ca.pem}
  parameters:
    unix_socket_directories: /var/run/postgresql
    ssl: "on"
    ssl_cert_file: /etc/patroni/db-1.pem
    ssl_key_file: /etc/patroni/db-1.key
  pg_hba:
    - local all postgres peer
    - local replication replicator scram-sha-256
    - hostssl all postgres samenet scram-sha-256
    - hostssl replication replicator samenet scram-sha-256
    - hostssl cresset cresset samenet scram-sha-256
