# A pod with the volume of shoal-0, for `shoal store restore`; see docs/runtime/deploy.md.
apiVersion: v1
kind: Pod
metadata:
  name: shoal-restore
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {fsGroup: 1000}
  containers:
    - name: shoal
      image: shoal
      command: [sleep, infinity]
      volumeMounts:
        - {name: data, mountPath: /data}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-shoal-0}
