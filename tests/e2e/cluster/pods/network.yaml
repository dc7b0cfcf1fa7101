# A web server on every node, which says who it is and who asks; and services before it.
apiVersion: v1
kind: ConfigMap
metadata: { name: who }
data: { who: "#!/bin/sh\nip=${REMOTE_ADDR#*ffff:}\necho\necho $NODE ${ip%]}\n" }
---
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: web }
spec:
  selector: { matchLabels: { app: web } }
  template:
    metadata: { labels: { app: web } }
    spec:
      hostname: host
      subdomain: peers
      terminationGracePeriodSeconds: 0
      containers:
      - name: web
        image: example/busybox:1
        command: [httpd, -f, -p, '8080', -h, /www]
        env: [{ name: NODE, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }]
        ports: [{ name: http, containerPort: 8080 }]
        readinessProbe: { tcpSocket: { port: http }, periodSeconds: 1 }
        volumeMounts: [{ name: who, mountPath: /www/cgi-bin }]
      volumes: [{ name: who, configMap: { name: who, defaultMode: 0755 } }]
---
apiVersion: v1
kind: Service
metadata: { name: web }
spec: { type: NodePort, selector: { app: web }, ports: [{ port: 80, targetPort: http }] }
---
apiVersion: v1
kind: Service
metadata: { name: sticky }
spec: { selector: { app: web }, sessionAffinity: ClientIP, ports: [{ port: 80, targetPort: http }] }
---
apiVersion: v1
kind: Service
metadata: { name: brief }
spec:
  selector: { app: web }
  sessionAffinity: ClientIP
  sessionAffinityConfig: { clientIP: { timeoutSeconds: 1 } }
  ports: [{ port: 80, targetPort: http }]
---
apiVersion: v1
kind: Service
metadata: { name: local }
spec:
  type: NodePort
  selector: { app: web }
  internalTrafficPolicy: Local
  externalTrafficPolicy: Local
  ports: [{ port: 80, targetPort: http }]
---
apiVersion: v1
kind: Service
metadata: { name: peers }
spec: { selector: { app: web }, clusterIP: None, ports: [{ port: 8080 }] }
---
apiVersion: v1
kind: Service
metadata: { name: alias }
spec: { type: ExternalName, externalName: web.pods-network.svc.cluster.local }
---
apiVersion: v1
kind: Service
metadata: { name: idle }
spec: { selector: { app: nobody }, ports: [{ port: 80 }] }
