apiVersion: v1
kind: ServiceAccount
metadata:
  name: orrery
---
# The preStop hook reads the desired number of replicas, to tell a scale-down from a restart.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: orrery
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [orrery]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: orrery
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: orrery
subjects:
  - kind: ServiceAccount
    name: orrery
