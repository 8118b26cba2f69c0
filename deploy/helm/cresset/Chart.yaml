apiVersion: v2
name: cresset
description: A Cresset hub, on a volume or on PostgreSQL with standbys
type: application
version: 0.5.0
appVersion: 0.5.0
# The access mode ReadWriteOncePod is stable since 1.29.
kubeVersion: ">=1.29.0-0"
