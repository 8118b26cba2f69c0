rule_files: [audit-rules.yml]
tests:
  - name: A fork alerts at once, a file in transit and a past silence never, and the rest when they last
    interval: 1m
    input_series:
      - {series: 'cresset_audit_findings{kind="fork"}', values: 1x10 0x170}
      - {series: 'cresset_audit_findings{kind="waiting"}', values: 1x10 0x170}
      - {series: 'cresset_audit_findings{kind="past-silence"}', values: 1x180}
      - {series: 'cresset_audit_findings{kind="silent"}', values: 1x180}
      - {series: 'cresset_audit_findings{kind="not-replayed"}', values: 1x180}
      - {series: 'cresset_audit_findings{kind="expired-roster"}', values: 1x180}
      - {series: cresset_audit_scan_timestamp_seconds, values: 0x180}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="CressetAuditFailed"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 150m
        exp_samples:
          - {labels: '{alertname="CressetAuditSilence"}', value: 1}
          - {labels: '{alertname="CressetAuditIncomplete"}', value: 1}
          - {labels: '{alertname="CressetAuditRosterExpired"}', value: 1}
          - {labels: '{alertname="CressetAuditWatcherDown"}', value: 1}
