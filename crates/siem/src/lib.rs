//! Indicator streams to OpenSearch, Elasticsearch and syslog.
