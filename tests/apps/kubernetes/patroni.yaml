apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: deny}
spec: {policyTypes: [Ingress, Egress]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: db}
spec:
  podSelector: &db {matchLabels: {app: db}}
  ingress:
    - from: [{podSelector: *db}]
    - {from: [{podSelector: {matchLabels: {app: client}}}], ports: [{port: 5432}]}
  egress:
    - to: [{podSelector: *db}]
    - ports: [{port: 2377}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: clients}
spec:
  egress: [{ports: [{port: 5432}]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: db}
rules: [{apiGroups: [""], resources: [endpoints, pods, services], verbs: [create, get, list, patch, update, watch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: db}
roleRef: {kind: Role, name: db}
subjects: [{kind: ServiceAccount, name: default}]
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {ports: [{port: 5432}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 2
  selector: &db {matchLabels: {app: db}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  template:
    metadata: {labels: {app: db, cluster-name: db}}
    spec:
      securityContext: {runAsUser: 65534, fsGroup: 65534}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: [{labelSelector: *db, topologyKey: kubernetes.io/hostname}]
      containers:
        - name: main
          image: patroni:1
          command: [patroni]
          volumeMounts: [{name: data, mountPath: /data}]
          env:
            - {name: NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - name: PATRONI_CONFIGURATION
              value: |
                scope: db
                name: $(NAME)
                kubernetes: {labels: {app: db}, use_endpoints: true, pod_ip: $(IP)}
                restapi: {listen: "0.0.0.0:8008", connect_address: "$(IP):8008"}
                bootstrap:
                  dcs: {ttl: 20, loop_wait: 2, retry_timeout: 8, synchronous_mode: true}
                postgresql:
                  listen: 0.0.0.0:5432
                  connect_address: $(IP):5432
                  bin_dir: /usr/lib/postgresql/15/bin
                  data_dir: /data/db
                  pgpass: /tmp/pgpass
                  parameters: {unix_socket_directories: /tmp}
                  pg_hba: [host all all all md5, host replication all all md5]
                  authentication:
                    superuser: {username: postgres, password: test}
                    replication: {username: replica, password: test}
