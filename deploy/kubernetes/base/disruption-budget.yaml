# With three replicas of each key, any two pods that are down may cost some keys their quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: orrery
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: orrery
