# Valid objects. `container` and `pod` are short for a Pod with those fields. `vary` is a pattern for the fields
# to vary: by default, all but those of a template's pod. With `values`, it is the one field that gets them.
- pod: {}
- vary: ports|host
  container: {ports: [{name: web, containerPort: 80, hostPort: 81}]}
- vary: ports|hostUsers|hostnameOverride
  container: {ports: [{containerPort: 80}]}
  pod: {hostNetwork: true}
- vary: /env
  container:
    env:
    - {name: A, value: a}
    - {name: B, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
    - {name: C, valueFrom: {resourceFieldRef: {resource: limits.cpu}}}
    - {name: D, valueFrom: {configMapKeyRef: {name: m, key: k}}}
    - {name: E, valueFrom: {secretKeyRef: {name: m, key: k}}}
    - {name: F, valueFrom: {fileKeyRef: {volumeName: v, path: p, key: k}}}
    envFrom: [{configMapRef: {name: m}}, {secretRef: {name: m}}]
  pod: {volumes: [{name: v}]}
- vary: Probe
  container:
    livenessProbe: {httpGet: {port: 80, httpHeaders: [{name: X, value: v}]}}
    readinessProbe: {grpc: {port: 80}}
    startupProbe: {tcpSocket: {port: 80}}
- vary: lifecycle|/os|GracePeriod
  container: {lifecycle: {postStart: {sleep: {seconds: 5}}, preStop: {exec: {command: [c]}}}}
  pod: {os: {name: linux}}
- vary: resources/|resizePolicy|resourceClaims|^/spec/restartPolicy
  container:
    resources: {limits: {cpu: "2", x.io/d: "1"}, requests: {cpu: "1", x.io/d: "1"}, claims: [{name: r}]}
    resizePolicy: [{resourceName: cpu, restartPolicy: RestartContainer}]
  pod: {resourceClaims: [{name: r, resourceClaimName: r}]}
- vary: resources/
  container: {resources: {limits: {cpu: "1"}, requests: {cpu: "1"}}}
  pod: {resources: {limits: {cpu: "2", memory: 1Gi}, requests: {cpu: "1"}}}
- vary: restartPolicy
  container: {restartPolicy: Never, restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [3]}}]}
- vary: securityContext/
  container:
    securityContext:
      allowPrivilegeEscalation: false
      capabilities: {add: [NET_ADMIN]}
      seccompProfile: {type: Localhost, localhostProfile: p}
      appArmorProfile: {type: Localhost, localhostProfile: p}
  pod:
    securityContext:
      sysctls: [{name: kernel.shm_rmid_forced, value: "1"}]
      seLinuxOptions: {}
      seccompProfile: {type: RuntimeDefault}
      appArmorProfile: {type: RuntimeDefault}
- vary: /host[INPU]|procMount
  container: {securityContext: {procMount: Unmasked}}
  pod: {hostUsers: false}
- vary: /host[NP]|FQDN
  pod: {shareProcessNamespace: true, hostnameOverride: h}
- vary: /volume
  container:
    volumeMounts: [{name: v, mountPath: /v, readOnly: true}]
    volumeDevices: [{name: d, devicePath: /a}]
  pod: {volumes: [{name: v, emptyDir: {}}, {name: d, persistentVolumeClaim: {claimName: c}}]}
- vary: /volumes/./.*/
  pod:
    volumes:
    - {name: b, hostPath: {path: /p}}
    - {name: c, configMap: {name: m, items: [{key: k, path: p}]}}
    - {name: d, secret: {secretName: m}}
    - {name: e, nfs: {server: s, path: /p}}
    - {name: f, image: {reference: "i:1"}}
    - {name: g, csi: {driver: d, nodePublishSecretRef: {name: s}}}
    - name: h
      downwardAPI:
        items:
        - {path: p, fieldRef: {fieldPath: metadata.labels}}
        - {path: q, resourceFieldRef: {containerName: c, resource: limits.memory}}
    - {name: i, ephemeral: {volumeClaimTemplate: {spec: &claim {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}}
- vary: projected/(?!.*(clusterTrustBundle|podCertificate))
  pod:
    volumes:
    - name: v
      projected:
        sources: [{serviceAccountToken: {path: t}}, {secret: {name: s, items: [{key: k, path: p}]}}, {configMap: {name: m}}]
- vary: initContainers
  pod: {initContainers: [{name: i, image: i}]}
- vary: dns|hostAliases|Gates|imagePullSecrets|nodeName|tolerations
  pod:
    dnsConfig: {nameservers: [192.0.2.1], searches: [s], options: [{name: ndots}]}
    hostAliases: [{ip: 192.0.2.1, hostnames: [h]}]
    readinessGates: [{conditionType: g}]
    schedulingGates: [{name: g}]
    imagePullSecrets: [{name: s}]
    tolerations: [{key: k, value: v}]
- vary: affinity/
  pod:
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms:
          - matchExpressions: [{key: k, operator: In, values: [v, w]}]
            matchFields: [{key: metadata.name, operator: In, values: [v]}]
        preferredDuringSchedulingIgnoredDuringExecution: [{weight: 5, preference: {}}]
      podAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
        - {topologyKey: t, labelSelector: &expressions {matchExpressions: [{key: k, operator: In, values: [v]}]}}
        preferredDuringSchedulingIgnoredDuringExecution: [{weight: 5, podAffinityTerm: {topologyKey: t}}]
- vary: topologySpread
  pod: {topologySpreadConstraints: [{maxSkew: 2, minDomains: 2, topologyKey: t, whenUnsatisfiable: DoNotSchedule, labelSelector: {}}]}
- {kind: Service, spec: {ports: [{port: 80}]}}
- {kind: Service, spec: {type: ExternalName, externalName: e}}
- {kind: Service, spec: {clusterIP: None, selector: {k: v}}}
- kind: Service
  spec:
    type: LoadBalancer
    externalTrafficPolicy: Local
    ports: [{name: p, port: 80}]
    sessionAffinity: ClientIP
    sessionAffinityConfig: {clientIP: {timeoutSeconds: 5}}
- apiVersion: apps/v1
  kind: ReplicaSet
  spec: &workload
    selector: {matchLabels: {k: v}}
    template: {metadata: {labels: {k: v}}, spec: {containers: &containers [{name: c, image: "i:1"}]}}
- {apiVersion: apps/v1, kind: Deployment, spec: {<<: *workload, strategy: {rollingUpdate: {}}}}
- {apiVersion: apps/v1, kind: Deployment, spec: *workload, vary: "/template/spec/[^/]*$"}
- {apiVersion: apps/v1, kind: DaemonSet, spec: {<<: *workload, updateStrategy: {rollingUpdate: {}}}}
- apiVersion: apps/v1
  kind: StatefulSet
  vary: ^(?!.*/(template/spec|volumeClaimTemplates/0)/)
  spec:
    <<: *workload
    ordinals: {}
    updateStrategy: {rollingUpdate: {}}
    persistentVolumeClaimRetentionPolicy: {}
    volumeClaimTemplates: [{metadata: {name: v}, spec: *claim}]
- {apiVersion: batch/v1, kind: Job, spec: &job {template: {spec: {restartPolicy: Never, containers: *containers}}}}
- apiVersion: batch/v1
  kind: Job
  spec:
    <<: *job
    completionMode: Indexed
    completions: 5
    backoffLimitPerIndex: 1
    successPolicy: {rules: [{succeededIndexes: 0-2}]}
    podFailurePolicy:
      rules:
      - {action: FailJob, onExitCodes: {operator: In, values: [3]}}
      - {action: Ignore, onPodConditions: [{type: DisruptionTarget}]}
- {apiVersion: batch/v1, kind: CronJob, spec: {schedule: "@daily", jobTemplate: {spec: *job}}}
- {kind: PersistentVolumeClaim, spec: *claim}
- {apiVersion: policy/v1, kind: PodDisruptionBudget, spec: {minAvailable: 2, selector: *expressions}}
- apiVersion: autoscaling/v2
  kind: HorizontalPodAutoscaler
  spec:
    scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: d}
    maxReplicas: 5
    metrics:
    - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}
    - {type: Pods, pods: {metric: {name: m}, target: {type: AverageValue, averageValue: "1"}}}
    - {type: External, external: {metric: {name: m}, target: {type: Value, value: "1"}}}
    - {type: Object, object: {metric: {name: m}, describedObject: {kind: Service, name: s}, target: {type: Value, value: "1"}}}
    behavior: {scaleUp: {policies: [{type: Pods, value: 2, periodSeconds: 15}]}}
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  spec:
    tls: [{hosts: [h], secretName: s}]
    rules: [{host: h, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: s, port: {number: 80}}}}]}}]
- apiVersion: networking.k8s.io/v1
  kind: NetworkPolicy
  spec: {ingress: [{ports: [{port: 80}], from: [{podSelector: {}}, {ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}}]}]}
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: as.x.io}
  spec:
    group: x.io
    scope: Cluster
    names: {kind: A, plural: as}
    versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          x-kubernetes-validations: [{rule: "true"}]
          properties:
            s: &string {type: string, maxLength: 9}
            i: {type: integer}
            d: {type: number}
            t: {type: string, format: duration}
            x-y: {x-kubernetes-int-or-string: true}
            l: {type: array, maxItems: 9, items: {type: object, properties: {namespace: *string}}}
            m: {type: object, maxProperties: 9, additionalProperties: *string}
  vary: /spec/versions/0/schema/openAPIV3Schema/x-kubernetes-validations/0/rule
  values:
  - self.i > 0 && self.d < 1 && self.s != '' && self.kind == 'A' && self.metadata.name.startsWith('a')
  - self.z > 0
  - has(self.z)
  - slef.i > 0
  - oldSelf.z == self.i
  - self.i
  - self.i == '1'
  - self.i == self.d
  - self.i + self.d > 0
  - double(self.i) + self.d > 0.0
  - self.s > 1
  - self.s.z == ''
  - self.s && true
  - self.i.startsWith('a')
  - self.s.startswith('a')
  - size(self.i) > 0
  - self.s.size() + size(self.l) + size(self.m) > 0
  - self.s.matches('^(?i)[\\w-.]{,}$')
  - self.s.matches('(')
  - self.t > duration('1s') && self.t.getSeconds() > 0
  - "type(self.x__dash__y) == string ? self.x__dash__y == 'a' : self.x__dash__y == 1"
  - "(self.i > 0 ? 'a' : 1) == 1"
  - self.l.all(x, self.l.exists_one(y, x.__namespace__ == y.__namespace__))
  - self.l.all(x, x.name == '')
  - self.l.map(x, x.__namespace__).filter(x, x != '').join(',') != ''
  - self.l.all(i, x, i < 5)
  - self.l['a'].__namespace__ == ''
  - self.i.all(x, true)
  - self.m.all(k, self.m[k] != k) && 'a' in self.m && self.m.a == ''
  - self.m['a'] == 1
  - self.i in ['a']
  - self.s in ['a'] && sets.contains([1], [self.i])
  - self.?s.orValue('') == ''
  - self.?z.hasValue()
  - isURL(self.s) && ip(self.s).family() == 4 && quantity(self.s).isInteger()
  - "!format.dns1123Label().validate(self.s).hasValue()"

- {kind: ConfigMap, data: {k: v}}
- {kind: Secret, data: {k: dg==}}
- {kind: Secret, type: kubernetes.io/tls, immutable: true, data: {tls.crt: dg==, tls.key: dg==}}
- {kind: ServiceAccount, imagePullSecrets: [{name: s}]}
- {kind: Endpoints, subsets: [{addresses: [{ip: 10.0.0.2}], ports: [{port: 80}]}]}
- {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, endpoints: [{addresses: [10.0.0.2], hints: {forZones: [{name: z}]}}], ports: [{port: 80}]}
- {apiVersion: networking.k8s.io/v1, kind: IngressClass, spec: {controller: x.io/c, parameters: {kind: K, name: p}}}
- {kind: LimitRange, spec: {limits: [{type: Container, min: {cpu: 100m}, max: {cpu: "2"}}]}}
- {kind: ResourceQuota, spec: {hard: {pods: "9"}, scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [p]}]}}}
- kind: PersistentVolume
  spec:
    accessModes: [ReadWriteOnce]
    capacity: {storage: 1Gi}
    local: {path: /v}
    nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: k, operator: Exists}]}]}}
- kind: PersistentVolume
  metadata: {name: b}
  vary: /csi
  spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, csi: {driver: d, volumeHandle: h, nodeStageSecretRef: {name: s, namespace: s}}}
- {apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: p, allowedTopologies: [{matchLabelExpressions: [{key: k, values: [v]}]}]}
- {apiVersion: storage.k8s.io/v1, kind: CSIDriver, spec: {tokenRequests: [{audience: s}]}}
- {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, value: 5}
- {apiVersion: node.k8s.io/v1, kind: RuntimeClass, handler: h, overhead: {podFixed: {cpu: "1"}}, scheduling: {nodeSelector: {k: v}}}
- {apiVersion: &rbac rbac.authorization.k8s.io/v1, kind: Role, rules: [{apiGroups: [g], resources: [r], verbs: [get]}]}
- {apiVersion: *rbac, kind: ClusterRole, rules: [{nonResourceURLs: [/u], verbs: [get]}], aggregationRule: {clusterRoleSelectors: [{matchLabels: {k: v}}]}}
- {apiVersion: *rbac, kind: RoleBinding, roleRef: {kind: Role, name: r}, subjects: [{kind: User, name: u}]}
- {apiVersion: *rbac, kind: ClusterRoleBinding, roleRef: {kind: ClusterRole, name: r}, subjects: [{kind: ServiceAccount, name: s, namespace: s}]}
- apiVersion: &admission admissionregistration.k8s.io/v1
  kind: ValidatingWebhookConfiguration
  webhooks:
  - name: w.x.io
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: {service: {name: s, namespace: s}}
    matchConditions: [{name: m, expression: "true"}]
    rules: &rules [{apiGroups: [g], apiVersions: [v1], resources: [r], operations: [CREATE]}]
- {apiVersion: *admission, kind: MutatingWebhookConfiguration, webhooks: [{name: w.x.io, admissionReviewVersions: [v1], sideEffects: None, clientConfig: {url: "https://w.test"}}]}
- apiVersion: *admission
  kind: ValidatingAdmissionPolicy
  spec: {matchConstraints: {resourceRules: *rules}, paramKind: {apiVersion: v1, kind: ConfigMap}, validations: [{expression: "true"}]}
- {apiVersion: *admission, kind: ValidatingAdmissionPolicyBinding, spec: {policyName: p, validationActions: [Deny], paramRef: {name: p, parameterNotFoundAction: Deny}}}
