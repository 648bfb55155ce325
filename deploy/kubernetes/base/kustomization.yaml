apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - rbac.yaml
  - services.yaml
  - statefulset.yaml
  - disruption-budget.yaml
# The ConfigMap's name ends in a hash of the file, so a change rolls the pods. It must differ from the StatefulSet's, or
# kustomize would add that hash to the Role's resourceNames too.
configMapGenerator:
  - name: orrery-config
    files:
      - orrery.toml
# Set these to the image that you built from deploy/docker/Dockerfile and pushed.
images:
  - name: orrery
    newName: registry.example.com/orrery
    newTag: 0.4.0
