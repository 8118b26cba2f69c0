# shellcheck shell=bash
# Servers for `siem` and `siem-rules`, on top of servers.bash.

# start_opensearch PORT: plain HTTP. It keeps its data when it is started again.
start_opensearch() {
  local prefix home=$WORK/opensearch
  if [ ! -d "$home" ]; then
    prefix=$(from_conda opensearch opensearch=3.5.0)
    mkdir "$home"
    # Its user may be unable to enter the directory of the installation.
    cp -a --link "$prefix" "$home/prefix" 2>/dev/null || cp -aT --remove-destination "$prefix" "$home/prefix"
    cp -r "$prefix/libexec/opensearch/config" "$home/config"
    # These name files in the installation.
    sed -i '/logs\//d; /HeapDump/d; /^-Xm[sx]/d' "$home/config/jvm.options"
    unprivileged_dir "$home"/{config,data,logs,tmp} "$home"/prefix/libexec/opensearch/{plugins,extensions}
  fi
  start_unprivileged opensearch env JAVA_HOME="$home/prefix/lib/jvm" OPENSEARCH_PATH_CONF="$home/config" OPENSEARCH_TMPDIR="$home/tmp" \
    OPENSEARCH_JAVA_OPTS="-Xms512m -Xmx512m -XX:TieredStopAtLevel=1" env -C "$home" "$home/prefix/libexec/opensearch/bin/opensearch" \
    -Ediscovery.type=single-node -Enetwork.host=127.0.0.1 -Ehttp.port="$1" -Etransport.port="$(free_port)" \
    -Epath.data="$home/data" -Epath.logs="$home/logs" -Ecluster.routing.allocation.disk.threshold_enabled=false
  wait_for "OpenSearch" 600 curl -fsS "http://127.0.0.1:$1/_cluster/health?wait_for_status=yellow"
}

# start_tls_proxy PORT BACKEND_PORT USER PASSWORD: conda-forge's OpenSearch lacks the plugin for TLS and passwords.
start_tls_proxy() {
  cat "$WORK/server.pem" "$WORK/server.key" >"$WORK/haproxy.pem"
  cat >"$WORK/haproxy.cfg" <<END
global
  maxconn 64
userlist users
  user $3 insecure-password $4
listen search
  mode http
  timeout connect 5s
  timeout client 5m
  timeout server 5m
  bind 127.0.0.1:$1 ssl crt $WORK/haproxy.pem
  http-request auth unless { http_auth(users) }
  server opensearch 127.0.0.1:$2
END
  start haproxy /usr/sbin/haproxy -db -f "$WORK/haproxy.cfg"
  wait_for "HAProxy" 60 listens "$1"
}

# start_kafka: the mock broker that librdkafka runs inside a client. Sets KAFKA.
start_kafka() {
  start kafka kcat -C -u -q -b ignored -X test.mock.num.brokers=1 -t cresset-indicators -o beginning -X allow.auto.create.topics=true
  wait_for "the Kafka broker" 60 grep -q 'replaced with' "$WORK/kafka.log"
  KAFKA=$(grep -om1 '127.0.0.1:[0-9]*' "$WORK/kafka.log")
}

# start_rsyslog PORT: the example configuration, which also writes the parsed messages to $WORK/syslog.txt.
start_rsyslog() {
  mkdir -p "$WORK/spool"
  sed -e "s|/var/spool/rsyslog|$WORK/spool|; s|/etc/rsyslog.d|$WORK|; s|kafka.example:9092|$KAFKA|" \
    -e "s|0.0.0.0|127.0.0.1|; s|6514|$1|" \
    -e '/^template/a template(name="parsed" type="string" string="%app-name% %msgid% %msg%\\n")' \
    -e "/^ruleset/a action(type=\"omfile\" file=\"$WORK/syslog.txt\" template=\"parsed\")" \
    "$ROOT/deploy/config/rsyslog-kafka.conf" >"$WORK/rsyslog.conf"
  start rsyslog /usr/sbin/rsyslogd -n -f "$WORK/rsyslog.conf" -i "$WORK/rsyslog.pid"
  wait_for "rsyslog" 60 listens "$1"
}
