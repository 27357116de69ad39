# A campaign of trials with one pod for each shard: see docs/testbed/campaigns.md.
apiVersion: batch/v1
kind: Job
metadata:
  name: campaign
spec:
  completionMode: Indexed
  completions: 4 # Keep SHARDS equal to this.
  parallelism: 4
  backoffLimit: 8
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      # A shard that is stopped starts over, so it has nothing to save.
      terminationGracePeriodSeconds: 1
      containers:
      - name: seatrial
        image: registry.example/seatrial:1
        args: [run, --scenario=squall, --seeds=200]
        env:
        - {name: SHARDS, value: "4"}
        # The pod succeeds if its shard ran to the end, because failed trials would only fail again.
        # Its results are the last line of its log.
        command:
        - sh
        - -c
        - |
          seatrial "$@" --shard "$JOB_COMPLETION_INDEX/$SHARDS" --jobs 1 --out shard 2>&1
          cat shard/shard.json
        - sh
        resources:
          requests: {cpu: "1", memory: 1Gi}
          limits: {memory: 4Gi}
        securityContext:
          allowPrivilegeEscalation: false
          capabilities: {drop: [ALL]}
          readOnlyRootFilesystem: true
          runAsNonRoot: true
          seccompProfile: {type: RuntimeDefault}
        volumeMounts:
        - {name: work, mountPath: /tmp}
      volumes:
      - {name: work, emptyDir: {}}
