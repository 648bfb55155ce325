apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: orrery
  labels:
    app.kubernetes.io/name: orrery
spec:
  # Applying a lower number than the current one is a scale-down.
  replicas: 3
  serviceName: orrery-peers
  # No pod is ready before a majority runs, so they must start together. An update then replaces a pod even while a
  # lower one is down, so the preStop hook waits for that one.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  # Scaling to 0 stops the cluster, and must keep its data.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: orrery
  template:
    metadata:
      labels:
        app.kubernetes.io/name: orrery
    spec:
      serviceAccountName: orrery
      # Service links would add variables such as ORRERY_PORT, and ORRERY_* configures the node.
      enableServiceLinks: false
      # The limit for handing over a node's data, and for delaying a restart while another member is down.
      terminationGracePeriodSeconds: 1800
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        # Any two pods may hold replicas of the same key, so no two share a machine.
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: orrery
      # DoNotSchedule would enforce this, but would leave the pods pending on machines without a zone label.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: orrery
      containers:
        - name: orrery
          image: orrery
          args: [serve]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            # Kubernetes copies its machine's label to the pod from version 1.35 on. Before that, add the component node-zone.
            - name: ORRERY_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            # The password of clients, and the secret of peers. `orrery` commands in the pod use it too.
            - name: ORRERY_PASSWORD
              valueFrom:
                secretKeyRef: { name: orrery-password, key: password }
            - name: ORRERY_CONFIG
              value: /etc/orrery/config/orrery.toml
            # Below the volume's root, where the preStop hook puts its marker.
            - name: ORRERY_DATA
              value: /var/lib/orrery/data
            - name: ORRERY_ADVERTISE_CLIENT
              value: $(POD_NAME).orrery-peers.$(POD_NAMESPACE).svc:7001
            - name: ORRERY_ADVERTISE_PEER
              value: $(POD_NAME).orrery-peers.$(POD_NAMESPACE).svc:17001
            # The founders: the first pods, at least as many as `replication`. They never leave.
            - name: ORRERY_JOIN
              value: orrery-0.orrery-peers.$(POD_NAMESPACE).svc:17001,orrery-1.orrery-peers.$(POD_NAMESPACE).svc:17001,orrery-2.orrery-peers.$(POD_NAMESPACE).svc:17001
            # Remove this once the cluster has formed, so that founders with empty volumes cannot form a second one.
            - name: ORRERY_INITIAL_CLUSTER
              value: $(ORRERY_JOIN)
          ports:
            - { name: client, containerPort: 7001 }
            - { name: http, containerPort: 8001 }
            - { name: peer, containerPort: 17001 }
          # /healthz answers during the replay of the journal, so this need not grow with the data.
          startupProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 30
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          lifecycle:
            preStop:
              exec:
                # The delay lets the client Service stop sending new connections.
                command: [sh, -c, sleep 5 && exec orrery-pre-stop]
          # The default of `max-memory` follows the limit: 1 GiB of 2 GiB.
          resources:
            requests: { cpu: "1", memory: 2Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - { name: data, mountPath: /var/lib/orrery }
            - { name: config, mountPath: /etc/orrery/config, readOnly: true }
      volumes:
        - name: config
          configMap:
            name: orrery-config
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
