# One sweep of orrery-sim in 16 shards. See docs/orrery-sim/start.md.
apiVersion: batch/v1
kind: Job
metadata:
  name: orrery-sim-sweep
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
      automountServiceAccountToken: false
      nodeSelector:
        kubernetes.io/os: linux
        kubernetes.io/arch: amd64
      containers:
        - name: sim
          # It holds orrery-sim, the programs under test, and /work/test.toml.
          image: registry.example.com/your-test:COMMIT
          workingDir: /work
          command: ["sh", "-c"]
          # Add --date YYYY-MM-DD if the pods may start on different days in UTC.
          # Kubernetes counts from 0, and shards count from 1.
          args:
            - |
              shard=$((JOB_COMPLETION_INDEX + 1))
              exec orrery-sim run test.toml --seeds 10000 --jobs 4 --shard "$shard/16" --out "/shards/$shard.json" --resume
          # orrery-sim turns the address randomization of its programs off, which the default profile forbids.
          securityContext:
            seccompProfile:
              type: Unconfined
          resources:
            requests:
              cpu: "4"
              memory: 4Gi
          volumeMounts:
            - name: shards
              mountPath: /shards
      volumes:
        - name: shards
          persistentVolumeClaim:
            claimName: orrery-shards
