# The base with TLS and users. The pods do not start until the Secret `orrery-security` exists.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../base
patches:
  - path: statefulset.yaml
