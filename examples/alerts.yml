# Prometheus rules for the file that `rlock metrics --output` writes.
groups:
  - name: rlock
    rules:
      - alert: JobFailing
        expr: rlock_last_failure_timestamp_seconds > 0
        for: 1h
        # The host and the reason may change with each retry. As labels of the alert, they would restart its hour.
        annotations: &reason
          summary: >-
            {{ $labels.key }}{{ range $at, $_ := printf "rlock_problem{key=%q}" $labels.key | query }}{{ if $at }}; and{{ end }}
            is {{ .Labels.state }}: {{ .Labels.reason }}{{ end }}
      - alert: JobOverdue
        expr: time() > rlock_due_timestamp_seconds
        for: 5m
        annotations: *reason
      - alert: JobStuckOrMisconfigured
        expr: max by (key) (rlock_problem{state=~"stuck|misconfigured"})
        for: 5m
        annotations: *reason
      # A store that has lost its data expects nothing, so name a job that must be there.
      - alert: JobMissing
        expr: absent(rlock_last_success_timestamp_seconds{key="job:backup"})
        for: 1h
      - alert: LockHeldTooLong
        expr: rlock_holder_age_seconds > 3 * 3600 unless rlock_frozen_until_timestamp_seconds
      - alert: LockQueueLong
        expr: rlock_waiters > 10 unless rlock_frozen_until_timestamp_seconds
        for: 15m
      - alert: LockLost
        expr: increase(rlock_runs_total{result=~"lost|force_released"}[1h]) > 0
      # While the store is down, the old file stays.
      - alert: LockMetricsStale
        expr: time() - node_textfile_mtime_seconds{file=~".*rlock.prom"} > 600
