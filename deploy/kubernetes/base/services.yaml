# A stable DNS name for each pod.
apiVersion: v1
kind: Service
metadata:
  name: orrery-peers
  labels:
    app.kubernetes.io/name: orrery
spec:
  clusterIP: None
  # Peers must reach a pod before it is ready, and while it is leaving.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: orrery
  ports:
    - { name: client, port: 7001, targetPort: client }
    - { name: peer, port: 17001, targetPort: peer }
---
# The ready pods. Each serves every key.
apiVersion: v1
kind: Service
metadata:
  name: orrery
  labels:
    app.kubernetes.io/name: orrery
spec:
  # Clients reach a pod in their own zone, if one is ready. This needs Kubernetes 1.31; remove it for an earlier version.
  trafficDistribution: PreferClose
  selector:
    app.kubernetes.io/name: orrery
  ports:
    - { name: client, port: 7001, targetPort: client }
    - { name: http, port: 8001, targetPort: http }
