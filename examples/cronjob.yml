# One success a night, among all clusters that share the store. First create the secret:
#   kubectl create secret generic rlock --from-literal=url=redis://app:PASSWORD@db1
apiVersion: batch/v1
kind: CronJob
metadata:
  name: backup
spec:
  # The backup runs at 02:30. The later pods do nothing, unless it has not succeeded yet.
  # All times are far from midnight, so that a node whose clock is off still sees the same day.
  schedule: '30 2-22 * * *'
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 4
      template:
        spec:
          restartPolicy: Never
          containers:
            - name: backup
              # Your image, with rlock in its PATH.
              image: backup
              # No --skip: a pod that replaces a dead one must wait for its lease to expire.
              # After the day's success, even a pod that you start manually runs nothing. With --verbose, its log says so.
              # The day begins at midnight, so the backup is overdue at 07:30.
              command: [rlock, run, '--key=job:backup', --once-per=day, --overdue-after=7h30m, --verbose, --, backup]
              env:
                - name: TZ
                  value: UTC0
                - name: RLOCK_URL
                  valueFrom:
                    secretKeyRef: {name: rlock, key: url}
