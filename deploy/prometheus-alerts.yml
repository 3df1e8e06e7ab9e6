# Alerts for the findings of `ozone doctor`, which Recon exports (docs/operations/monitoring.md). A new rule of the doctor needs no
# change here. Add this file to `rule_files`, and scrape `/prom` of Recon and of each server.
groups:
  - name: ozone
    rules:
      - alert: OzoneCritical
        expr: recon_findings{severity="critical"} > 0
        # An election or a restart ends sooner.
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "Reads or writes fail: {{ $labels.rule }}"
          description: "`ozone doctor` names the cause, the effect and the next command."
      - alert: OzoneWarning
        expr: recon_findings{severity="warning"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Work waits or data is at risk: {{ $labels.rule }}"
          description: "`ozone doctor` names the cause, the effect and the next command."
      - alert: OzoneNotice
        expr: recon_findings{severity="notice"} > 0
        for: 1h
        labels:
          severity: info
        annotations:
          summary: "Worth knowing: {{ $labels.rule }}"
          description: "`ozone doctor` names the cause, the effect and the next command."
      - alert: OzoneReconDown
        expr: absent(recon_findings)
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Recon exports no findings, so no other alert of this group can fire"
          description: "Run `systemctl status ozone-recon`. `ozone doctor` works without Recon."
      - alert: OzoneReconBehind
        expr: recon_lag_seconds > 60
        for: 15m
        labels:
          severity: info
        annotations:
          summary: "Recon's copy of the namespace is {{ $value | humanizeDuration }} old"
          description: "The log of Recon names the cause. If it compares its rows again and again, raise ozone.om.change.feed.size."
