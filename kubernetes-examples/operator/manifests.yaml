# A custom resource, and the rights of its operator. With the Python package `kubernetes`:
#   orc apply -f manifests.yaml
#   python3 greeter.py default
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: { name: greetings.example.com }
spec:
  group: example.com
  scope: Namespaced
  names: { kind: Greeting, plural: greetings }
  versions:
    - name: v1
      served: true
      storage: true
      subresources: { status: {} }
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec:
              type: object
              properties:
                name: { type: string, default: world }
            status:
              type: object
              properties:
                observedGeneration: { type: integer }
---
apiVersion: v1
kind: ServiceAccount
metadata: { name: greeter }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: greeter }
rules:
  - { apiGroups: [example.com], resources: [greetings], verbs: [list, watch] }
  - { apiGroups: [example.com], resources: [greetings/status], verbs: [update] }
  - { apiGroups: [""], resources: [configmaps], verbs: [create, update] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: greeter }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: greeter }
subjects: [{ kind: ServiceAccount, name: greeter }]
---
apiVersion: example.com/v1
kind: Greeting
metadata: { name: hello }
spec: {}
