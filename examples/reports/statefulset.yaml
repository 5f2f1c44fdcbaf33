# Three servers. Before you lower `replicas`, retire the pods that will go; see README.md,
# which also has the commands for a lost volume and for a restore.
apiVersion: v1
kind: Service
metadata:
  name: reports # The servers find each other under this name.
spec:
  clusterIP: None
  publishNotReadyAddresses: true # No server is ready before three have found each other.
  selector: {app: reports}
  ports:
    - {name: gossip, port: 7100}
---
apiVersion: v1
kind: Service
metadata:
  name: reports-clients # Clients use https://reports-clients:7103, which reaches only ready servers.
spec:
  selector: {app: reports}
  ports:
    - {name: clients, port: 7103}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: reports
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: reports}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: reports
spec:
  serviceName: reports
  replicas: 3
  podManagementPolicy: Parallel # The first pod cannot become ready without the next two.
  selector:
    matchLabels: {app: reports}
  template:
    metadata:
      labels: {app: reports}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "7102"}
    spec:
      terminationGracePeriodSeconds: 60 # the job's `grace`, and then the handover and a snapshot
      shareProcessNamespace: true # The pod's pause container is process 1, and reaps orphans.
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000 # lets that user write to the volume, and read the secret
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity: # One node should not have a majority of the servers.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: reports}
      containers:
        - name: reports
          image: reports:1
          workingDir: /data
          command: [sh, -c]
          args:
            - |
              if [ -n "$PAUSED" ]; then  # for work on the volume, as in a restore
                trap 'exit 0' TERM
                sleep infinity & wait
                exit
              elif [ "${POD##*-}" -ge 3 ]; then  # Three new pods must not form a second cluster.
                start="--join"
              elif [ -e restore ]; then
                start="--restore restore"
              elif [ -n "$JOIN" ]; then
                start="--join"
              fi
              exec python /app/server.py "$POD" 0.0.0.0:7100 reports:7100 \
                --advertise "$POD_IP:7100" --directory log $start
          env:
            # Set this to "yes" once the pods are ready. Pods with empty volumes then form no cluster.
            - {name: JOIN, value: ""}
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - {name: CREDENTIALS_DIRECTORY, value: /credentials}
          ports:
            - {name: gossip, containerPort: 7100}
            - {name: gossip-udp, containerPort: 7100, protocol: UDP}
            - {name: raft, containerPort: 7101}
            - {name: metrics, containerPort: 7102}
            - {name: clients, containerPort: 7103}
          startupProbe: # A large store takes minutes to load.
            httpGet: {path: /metrics, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 4
            failureThreshold: 450
          readinessProbe: # An update stops the next pod only when this one votes and has caught up.
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 4
          livenessProbe: # not /ready, because a restart does not help a server without a majority
            httpGet: {path: /metrics, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: {cpu: 250m, memory: 1Gi}
            limits: {memory: 4Gi} # fits the quota in server.py
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: credentials, mountPath: /credentials, readOnly: true}
      volumes:
        - name: credentials
          secret: {secretName: reports, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 4Gi}
