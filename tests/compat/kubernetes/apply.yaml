# The objects from which apply.py draws its requests. It takes some of a map's keys and some of a list's items, in any order.
# A key that ends with `!` is always taken, and one that ends with `+` whenever the object is meant to be complete.
# `!any` takes one of its alternatives, and `!all` a value as it is.

metadata: &metadata
  labels: &labels {a: &text !any [x, z, ""], b: *text}
  annotations: &annotations {a: *text, b: !any [x, <z>]}
  finalizers: [x.io/a, x.io/b, x.io/c]
  ownerReferences:
    - {apiVersion!: v1, kind!: Pod, name!: !any [a, b], uid!: "1", controller: !any [true, false]}
    - {apiVersion!: v1, kind!: Pod, name!: c, uid!: "2"}

parts:
  - &count !any [0, 1, 2, 3]
  - &flag !any [true, false]
  - &conditions
    - {type!: A, status!: !any ["True", "False"], reason: *text}
    - {type!: B, status!: "True", message: *text}
  - &template
    metadata+: {labels+: {app+: a, b: *text}, annotations: *annotations}
    spec+:
      containers+:
        - name!: a
          image+: !any ["i:1", "i:2"]
          args: [x, z]
          tty: *flag
          env: [{name!: A, value: *text}, {name!: B, value: *text}, {name!: C, valueFrom!: {fieldRef!: {fieldPath!: metadata.name}}}]
          ports:
            - {containerPort!: 53, protocol: TCP, name: !any [a, b]}
            - {containerPort!: 53, protocol!: UDP}
            - {containerPort!: 80, hostPort: !any [0, 8080]}
          resources: {limits: {cpu: !any ["1", 1, 1000m], memory: 1Gi}, requests: {cpu: !any [100m, 0.1]}}
          securityContext: {runAsUser: *count, capabilities: {drop: [ALL]}}
          readinessProbe: {httpGet!: {port!: !any [80, a], path: /a}, periodSeconds: *count}
        - {name!: b, image+: "i:1", workingDir: *text}
        - {name!: c, image!: "i:3"}
      nodeSelector: *labels
      hostPID: *flag
      tolerations: [{key!: a, operator!: Exists}, {key!: b, value: *text}]
      securityContext: {fsGroup: *count, supplementalGroups: [1, 2]}
      imagePullSecrets: [{name!: a}, {name!: b}]
      volumes:
        - {name!: a, emptyDir!: {medium: Memory, sizeLimit: 1Mi}}
        - {name!: b, configMap!: {name!: !any [a, b], optional: *flag}}
  - &free !any
    - *text
    - *count
    - [1, 2, {a: b}]
    - {a: *text, b: {c: *text, d: [1, 2]}}
    - {a: {b: *text}, b: *count}
  - &custom
    replicas: *count
    text: *text
    optional: *text
    defaulted: *text
    struct: {a: *text, inner: {b: *text}}
    map: {a: {x: *count}, b: {x: *count, z: *count}}
    atomicMap: *labels
    atomicStruct: {a: *text, b: *text}
    atomicList: [a, b, c]
    set: [1, 2, 3, 10]
    keyed:
      - {name!: a, zone: east, value: *text, set: [a, b]}
      - {name!: a, zone!: west, value: *text}
      - {name!: b, value: *text}
    free: {a: *free, b: *free}
    embedded: {apiVersion!: v1, kind!: A, metadata: {labels: *labels, finalizers: [x.io/a, x.io/b]}, data: *labels}
  - &scaled
    status: {}
    scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas}
  - &open {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
  - &string {type: string}
  - &pair {a: *string, b: *string}
  - &schema
    openAPIV3Schema:
      type: object
      properties:
        status:
          type: object
          properties:
            replicas: {type: integer}
            conditions:
              type: array
              x-kubernetes-list-type: map
              x-kubernetes-list-map-keys: [type]
              items: {type: object, required: [type], properties: {type: *string, status: *string, reason: *string, message: *string}}
        spec:
          type: object
          properties:
            replicas: {type: integer}
            text: *string
            optional: {type: string, nullable: true}
            defaulted: {type: string, default: x}
            struct: {type: object, properties: {a: *string, inner: {type: object, nullable: true, properties: *pair}}}
            map: {type: object, additionalProperties: {type: object, properties: {x: {type: integer}, z: {type: integer}}}}
            atomicMap: {type: object, x-kubernetes-map-type: atomic, additionalProperties: *string}
            atomicStruct: {type: object, x-kubernetes-map-type: atomic, properties: *pair}
            atomicList: {type: array, items: *string}
            set: {type: array, x-kubernetes-list-type: set, items: {type: integer}}
            keyed:
              type: array
              x-kubernetes-list-type: map
              x-kubernetes-list-map-keys: [zone, name]
              items:
                type: object
                required: [name]
                properties: {name: *string, zone: {type: string, default: east}, value: *string, set: {type: array, x-kubernetes-list-type: set, items: *string}}
            free: {type: object, x-kubernetes-preserve-unknown-fields: true}
            embedded: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}

# The versions of custom kinds in x.io.
definitions:
  Typed: [{name: v1, served: true, storage: true, schema: *schema, subresources: *scaled}, {name: v2, served: true, storage: false, schema: *schema, subresources: *scaled}]
  Open: [{name: v1, served: true, storage: true, schema: *open}, {name: v2, served: true, storage: false, schema: *open}]

kinds:
  - kind: ConfigMap
    versions:
      v1: {metadata: *metadata, data: {a: *text, b: *text}, binaryData: {c: YQ==}}
  - kind: Secret
    versions:
      v1: {metadata: {labels: *labels}, data: {a: !any [YQ==, Yg==], b: YQ==}, stringData: {a: *text, c: *text}, type: Opaque}
  - kind: ServiceAccount
    versions:
      v1: {metadata: *metadata, secrets: [{name!: a, namespace: *text}, {name!: b}], imagePullSecrets: [{name!: a}, {name!: b}], automountServiceAccountToken: *flag}
  - kind: Service
    subresources: [status]
    versions:
      v1:
        metadata: {annotations: *annotations}
        spec+:
          selector: *labels
          type: ClusterIP
          sessionAffinity: !any [None, ClientIP]
          publishNotReadyAddresses: *flag
          ports+:
            - {port!: 53, name+: a, protocol: TCP, targetPort: !any [53, 54, dns]}
            - {port!: 53, name+: b, protocol!: UDP}
            - {port!: 80, name!: c, appProtocol: http}
        status: {conditions: [{type!: A, status!: !any ["True", "False"], reason!: A, message!: *text, lastTransitionTime!: "2020-01-01T00:00:00Z"}]}
  - &deployment
    kind: Deployment
    subresources: [status, scale]
    versions:
      apps/v1:
        metadata: {annotations: *annotations}
        spec+:
          selector+: &selector !all {matchLabels: {app: a}}
          replicas: *count
          paused: *flag
          strategy: !any [{type!: Recreate}, {type: RollingUpdate, rollingUpdate: {maxSurge: !any [1, 50%], maxUnavailable: 1}}]
          template+: *template
        status: {replicas: *count, observedGeneration: 1, conditions: *conditions}
  - *deployment
  - kind: StatefulSet
    subresources: [status, scale]
    versions:
      apps/v1:
        spec+:
          selector+: *selector
          replicas: *count
          serviceName+: a
          ordinals: {start: *count}
          persistentVolumeClaimRetentionPolicy: {whenDeleted: !any [Retain, Delete]}
          template+: &small !all {metadata: {labels: {app: a}}, spec: {containers: [{name: a, image: "i:1"}]}}
        status: {replicas: *count, conditions: *conditions}
  - kind: CronJob
    subresources: [status]
    versions:
      batch/v1:
        spec+:
          schedule+: !any ["* * * * *", "@daily"]
          suspend: *flag
          jobTemplate+:
            metadata: {labels: *labels}
            spec+: {backoffLimit: *count, template+: {spec+: {restartPolicy+: Never, containers+: [{name!: a, image!: !any ["i:1", "i:2"]}]}}}
        status: {lastScheduleTime: "2020-01-01T00:00:00Z", active: [{name!: a}, {name!: b}]}
  - kind: HorizontalPodAutoscaler
    versions:
      autoscaling/v1:
        metadata: {labels: *labels}
        spec+: {scaleTargetRef+: &target {apiVersion!: apps/v1, kind+: Deployment, name+: !any [a, b]}, minReplicas: !any [1, 2], maxReplicas+: !any [3, 4], targetCPUUtilizationPercentage: &percent !any [50, 80]}
      autoscaling/v2:
        metadata: {labels: *labels}
        spec+:
          scaleTargetRef+: *target
          minReplicas: !any [1, 2]
          maxReplicas+: !any [3, 4]
          metrics: [{type!: Resource, resource!: {name!: cpu, target!: {type!: Utilization, averageUtilization!: *percent}}}]
  - kind: NetworkPolicy
    versions:
      networking.k8s.io/v1:
        spec: {podSelector: {matchLabels: *labels}, policyTypes: [Ingress, Egress], ingress: [{ports: [{port!: 80, protocol: TCP}]}, {from: [{podSelector!: {matchLabels: *labels}}]}]}
  - kind: Lease
    versions:
      coordination.k8s.io/v1: {metadata: *metadata, spec: {holderIdentity: *text, leaseTransitions: *count}}
  - &typed
    kind: Typed
    subresources: [status, scale]
    versions:
      x.io/v1: &typed-object {metadata: {labels: *labels, finalizers: [x.io/a]}, spec+: *custom, status: {replicas: *count, conditions: *conditions}}
      x.io/v2: *typed-object
  - *typed
  - kind: Open
    versions:
      x.io/v1: &open-object {metadata: *metadata, spec+: {a: *free, b: *free}, status: {a: *free}, other: *free}
      x.io/v2: *open-object
