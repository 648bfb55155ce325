apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: orrery
spec:
  template:
    spec:
      containers:
        - name: orrery
          env:
            # The entry point sets ORRERY_ZONE from the label of this machine.
            - name: ZONE_OF_NODE
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
