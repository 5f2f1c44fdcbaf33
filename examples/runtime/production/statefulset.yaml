# Three servers of a replicated store.
# Before you scale down, run `shoal store remove` for each pod; see docs/runtime/deploy.md.
apiVersion: v1
kind: Service
metadata:
  name: shoal
spec:
  clusterIP: None
  publishNotReadyAddresses: true # they have to find each other before they are ready
  selector: {app: shoal}
  ports:
    - {name: gossip, port: 7946}
    - {name: store, port: 8300}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shoal
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: shoal}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shoal
spec:
  serviceName: shoal
  replicas: 3
  podManagementPolicy: Parallel # they found the cluster together
  selector:
    matchLabels: {app: shoal}
  template:
    metadata:
      labels: {app: shoal}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "9102"}
    spec:
      terminationGracePeriodSeconds: 20
      securityContext: {fsGroup: 1000} # lets the image's user write to the volume
      containers:
        - name: shoal
          image: shoal
          args: [--directory, /data, --quota, 64MiB, --name, $(POD), --join, shoal, --expect, "3"]
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: SHOAL_KEY
              valueFrom: {secretKeyRef: {name: shoal, key: key}}
          ports:
            - {name: gossip, containerPort: 7946}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
            - {name: store, containerPort: 8300}
            - {name: metrics, containerPort: 9102}
          startupProbe: # a large store takes minutes to load
            httpGet: {path: /metrics, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 4
            failureThreshold: 180
          readinessProbe: # the next pod is replaced only when this one votes and has caught up
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 4
          livenessProbe:
            httpGet: {path: /metrics, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: {cpu: 100m, memory: 1Gi}
            limits: {memory: 4Gi} # fits the quota; see Sizing in docs/runtime/deploy.md
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 4Gi}
