# Alerts for the findings of `ozone doctor`, which Recon exports (docs/operations/monitoring.md). A new rule of the doctor needs no
# change here. Each Recon exports all findings, so `max without (instance)` makes one alert of them.
groups:
  - name: ozone
    rules:
      - alert: OzoneCritical
        expr: max without (instance) (recon_findings{severity="critical"}) > 0
        # An election or a restart ends sooner.
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "Reads or writes fail: {{ $labels.rule }}{{ with $labels.object }}, {{ . }}{{ end }}"
          description: "`ozone doctor` names the cause, the effect and the next command."
      - alert: OzoneWarning
        expr: max without (instance) (recon_findings{severity="warning"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Work waits or data is at risk: {{ $labels.rule }}{{ with $labels.object }}, {{ . }}{{ end }}"
          description: "`ozone doctor` names the cause, the effect and the next command."
      - alert: OzoneNotice
        expr: max without (instance) (recon_findings{severity="notice"}) > 0
        for: 1h
        labels:
          severity: info
        annotations:
          summary: "Worth knowing: {{ $labels.rule }}{{ with $labels.object }}, {{ . }}{{ end }}"
          description: "`ozone doctor` names the cause, the effect and the next command."
      - alert: OzoneReconDown
        expr: absent(recon_findings)
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Recon exports no findings, so no other alert of this group can fire"
          description: "Run `ozone host status` on the managers, and check the key of Prometheus. `ozone doctor` works without Recon."
      - alert: OzoneReconBehind
        expr: recon_lag_seconds > 60
        for: 15m
        labels:
          severity: info
        annotations:
          summary: "The copy of the namespace in Recon {{ $labels.instance }} is {{ $value | humanizeDuration }} old"
          description: "The log of Recon names the cause. If it compares its rows again and again, raise ozone.om.change.feed.size."
