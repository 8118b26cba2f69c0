# Alerts on the metrics of `cresset-audit watch`.
groups:
  - name: cresset-audit
    rules:
      - alert: CressetAuditFailed
        expr: cresset_audit_findings{kind=~"fork|rollback|invalid"} > 0
        labels: {severity: critical}
        annotations:
          summary: "The watcher has found: {{ $labels.kind }}."
          description: "Its output has the details. Keep all bundles and tell the officers."
      - alert: CressetAuditSilence
        expr: cresset_audit_findings{kind=~"silent|overdue"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A log has stopped, or bundles no longer arrive."
          description: "The watcher's output names the hub. Check the delivery, then ask the hub."
      - alert: CressetAuditIncomplete
        expr: cresset_audit_findings{kind=~"waiting|not-replayed"} > 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "The watcher cannot verify everything."
          description: "Its output names what is missing."
      - alert: CressetAuditRosterExpired
        expr: cresset_audit_findings{kind="expired-roster"} > 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "The roster has expired."
          description: "Ask the officers to renew it."
      - alert: CressetAuditWatcherDown
        expr: time() - cresset_audit_scan_timestamp_seconds > 900 or absent(cresset_audit_scan_timestamp_seconds)
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The watcher does not run."
          description: "Start `cresset-audit watch` with `--metrics`."
