# A worker that scales with its CPU usage. To put it under load, and to watch:
#   kubectl exec deployment/worker -- touch /tmp/busy
#   kubectl get hpa --watch
apiVersion: apps/v1
kind: Deployment
metadata: { name: worker }
spec:
  selector:
    matchLabels: { app: worker }
  template:
    metadata:
      labels: { app: worker }
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - name: worker
          image: example/busybox:1
          command: [sh, -c, "while :; do [ -e /tmp/busy ] || sleep 1; done"]
          resources:
            requests: { cpu: 30m, memory: 16Mi }
            limits: { cpu: 60m, memory: 32Mi }
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: { name: worker }
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: worker }
  maxReplicas: 3
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: { type: Utilization, averageUtilization: 50 }
  behavior:
    scaleDown:
      stabilizationWindowSeconds: 30
