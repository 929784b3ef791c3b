# One success a night, among all clusters and hosts that share the store. First create the secret:
#   kubectl create secret generic rlock --from-literal=url=redis://app:PASSWORD@db1
apiVersion: batch/v1
kind: CronJob
metadata:
  name: backup
spec:
  # Far from midnight, so that a node whose clock is off still sees the same day.
  schedule: '30 2 * * *'
  timeZone: Etc/UTC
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
              # After the day's success, even a pod that you start by hand runs nothing. With --verbose, its log says so.
              command: [rlock, run, '--key=job:backup', --once-per=day, --overdue-after=7h, --verbose, --, backup]
              env:
                - name: TZ
                  value: UTC0
                - name: RLOCK_URL
                  valueFrom:
                    secretKeyRef: {name: rlock, key: url}
