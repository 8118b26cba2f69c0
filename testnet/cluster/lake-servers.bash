# shellcheck shell=bash
# SeaweedFS and Trino from conda-forge. Source servers.bash first.

S3_ACCESS_KEY=cresset
S3_SECRET=not-a-secret

# Sets S3_URL (HTTPS), S3_PLAIN_URL and S3_CA.
start_seaweedfs() {
  local prefix folder=$WORK/seaweedfs ports=() name plain tls
  prefix=$(from_conda seaweedfs seaweedfs=4.18)
  mkdir -p "$folder"
  S3_CA=$folder/certificate.pem
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=127.0.0.1 -addext subjectAltName=IP:127.0.0.1 \
    -keyout "$folder/key.pem" -out "$S3_CA" 2>/dev/null
  cat >"$folder/s3.json" <<JSON
{"identities": [{"name": "hub", "actions": ["Admin", "Read", "Write", "List"],
  "credentials": [{"accessKey": "$S3_ACCESS_KEY", "secretKey": "$S3_SECRET"}]}]}
JSON
  for name in {master,volume,filer}.port{,.grpc} s3.port.grpc; do ports+=("-$name=$(free_port)"); done
  plain=$(free_port) tls=$(free_port)
  # shellcheck disable=SC2034 # For the caller.
  S3_URL=https://127.0.0.1:$tls S3_PLAIN_URL=http://127.0.0.1:$plain
  start seaweedfs "$prefix/bin/weed" server -dir="$folder" -ip=127.0.0.1 -ip.bind=127.0.0.1 "${ports[@]}" -master.telemetry=false \
    -master.volumeSizeLimitMB=64 -volume.max=100 -volume.preStopSeconds=0 -volume.minFreeSpace=100MiB -s3 -s3.config="$folder/s3.json" \
    -s3.port="$plain" -s3.port.https="$tls" -s3.port.iceberg=0 -s3.cert.file="$S3_CA" -s3.key.file="$folder/key.pem"
  wait_for SeaweedFS 120 listens "$tls"
}

# One Trino server whose catalog `lake` reads SeaweedFS. Sets TRINO_PORT; it takes queries about half a minute later.
start_trino() {
  local prefix folder=$WORK/trino
  prefix=$(from_conda trino trino-server=434)
  TRINO_PORT=$(free_port)
  mkdir -p "$folder"/{etc/catalog,plugin,metastore}
  # Loading the other connectors would take most of the start.
  ln -s "$prefix/opt/trino-server/plugin/hive" "$folder/plugin/hive"
  printf '%s\n' -Xmx2G -XX:TieredStopAtLevel=1 -Djdk.attach.allowAttachSelf=true -Dfile.encoding=UTF-8 >"$folder/etc/jvm.config"
  printf '%s\n' node.environment=test node.id=test node.bind-ip=127.0.0.1 node.internal-address=127.0.0.1 \
    "node.data-dir=$folder/data" "plugin.dir=$folder/plugin" >"$folder/etc/node.properties"
  printf '%s\n' "http-server.http.port=$TRINO_PORT" "discovery.uri=http://127.0.0.1:$TRINO_PORT" \
    "catalog.config-dir=$folder/etc/catalog" >"$folder/etc/config.properties"
  printf '%s\n' connector.name=hive hive.metastore=file "hive.metastore.catalog.dir=file://$folder/metastore" \
    "hive.s3.endpoint=$S3_PLAIN_URL" hive.s3.path-style-access=true hive.s3.region=us-east-1 hive.parquet.time-zone=UTC \
    "hive.s3.aws-access-key=$S3_ACCESS_KEY" "hive.s3.aws-secret-key=$S3_SECRET" >"$folder/etc/catalog/lake.properties"
  start trino env PATH="$prefix/bin:$PATH" AWS_EC2_METADATA_DISABLED=true "$prefix/opt/trino-server/bin/launcher" run --etc-dir "$folder/etc"
}
