apiVersion: apps/v1
kind: StatefulSet
metadata: { name: pg }
spec:
  selector: { matchLabels: { app: pg } }
  template:
    metadata: { labels: { app: pg } }
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: pg
          image: example/busybox:1
          command: [sleep, 1d]
          volumeMounts: [{ name: data, mountPath: /data }, { name: wal, mountPath: /wal }]
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Gi } } }
    - metadata: { name: wal }
      spec: { accessModes: [ReadWriteOncePod], resources: { requests: { storage: 1Gi } } }
