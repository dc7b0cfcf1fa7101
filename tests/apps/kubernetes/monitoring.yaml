apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: monitoring}
rules:
  - {apiGroups: [""], resources: [endpoints, namespaces, nodes, nodes/metrics, pods, services], verbs: [get, list, watch]}
  - {nonResourceURLs: [/metrics], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: monitoring}
roleRef: {kind: ClusterRole, name: monitoring}
subjects: [{kind: ServiceAccount, name: default, namespace: default}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: monitoring}
data:
  prometheus.yml: |
    global: {scrape_interval: 5s}
    scrape_configs:
      - job_name: apiserver
        <<: &credentials
          scheme: https
          tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
          authorization: {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
        kubernetes_sd_configs: [{role: endpoints}]
        relabel_configs:
          - {action: keep, source_labels: [__meta_kubernetes_service_name, __meta_kubernetes_endpoint_port_name], regex: kubernetes;https}
      - {<<: *credentials, job_name: kubelet, kubernetes_sd_configs: &nodes [{role: node}]}
      - {<<: *credentials, job_name: cadvisor, kubernetes_sd_configs: *nodes, metrics_path: /metrics/cadvisor}
      - {<<: *credentials, job_name: probes, kubernetes_sd_configs: *nodes, metrics_path: /metrics/probes}
      - {<<: *credentials, job_name: resource, kubernetes_sd_configs: *nodes, metrics_path: /metrics/resource}
      - job_name: pods
        kubernetes_sd_configs: [{role: pod}]
        relabel_configs:
          - {action: keep, source_labels: [__meta_kubernetes_pod_annotation_prometheus_io_scrape], regex: "true"}
  rsyslog.conf: |
    global(workDirectory="/tmp")
    module(load="imfile")
    module(load="mmkubernetes")
    input(type="imfile" file="/var/log/containers/*.log" tag="pods" addmetadata="on")
    template(name="json" type="string" string="{\"line\":\"%msg:::json%\",\"pod\":%$!kubernetes%}\n")
    action(type="mmkubernetes"
      tls.cacert="/var/run/secrets/kubernetes.io/serviceaccount/ca.crt"
      tokenfile="/var/run/secrets/kubernetes.io/serviceaccount/token")
    action(type="omfile" file="/tmp/shipped" template="json")
---
apiVersion: v1
kind: Pod
metadata: {name: prometheus, annotations: {prometheus.io/scrape: "true"}}
spec:
  nodeSelector: {monitoring: "true"}
  containers:
    - name: main
      image: monitoring:1
      command: [prometheus, --config.file=/config/prometheus.yml]
      ports: [{containerPort: 9090}]
      volumeMounts: [{name: config, mountPath: /config}]
  volumes: [{name: config, configMap: {name: monitoring}}]
---
apiVersion: v1
kind: Pod
metadata: {name: rsyslog}
spec:
  nodeSelector: {monitoring: "true"}
  containers:
    - name: main
      image: monitoring:1
      command: [rsyslogd, -n, -f, /config/rsyslog.conf]
      volumeMounts: [{name: config, mountPath: /config}, {name: logs, mountPath: /var/log, readOnly: true}]
  volumes: [{name: config, configMap: {name: monitoring}}, {name: logs, hostPath: {path: /var/log}}]
