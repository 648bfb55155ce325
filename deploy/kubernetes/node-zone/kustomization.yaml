# A component for versions of Kubernetes that do not label a pod with its zone. Each pod reads its machine's label instead.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - rbac.yaml
patches:
  - path: statefulset.yaml
