# One sweep of the store in 16 shards. See docs/orrery-sim/start.md.
apiVersion: batch/v1
kind: Job
metadata:
  name: orrery-sweep
spec:
  completionMode: Indexed
  # Must equal N in --shard I/N below.
  completions: 16
  parallelism: 16
  backoffLimitPerIndex: 3
  podFailurePolicy:
    rules:
      # An eviction does not count as an attempt.
      - action: Ignore
        onPodConditions:
          - type: DisruptionTarget
            status: "True"
      # A failing seed (1) or an invalid option (2) would only fail again. After any other end, the next pod continues the shard.
      - action: FailIndex
        onExitCodes:
          containerName: sim
          operator: In
          values: [1, 2]
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: sim
          image: registry.example.com/orrery-sim:COMMIT
          command: ["sh", "-c"]
          # Kubernetes counts from 0, and shards count from 1.
          args:
            - |
              shard=$((JOB_COMPLETION_INDEX + 1))
              exec sim --seeds 100000 --jobs 4 --shard "$shard/16" --out "/shards/$shard.json" --resume
          resources:
            requests:
              cpu: "4"
              memory: 2Gi
          volumeMounts:
            - name: shards
              mountPath: /shards
      volumes:
        - name: shards
          persistentVolumeClaim:
            claimName: orrery-shards
