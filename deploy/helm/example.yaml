# A pod that adds a line to a file on its volume at every start, and prints the file.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quoin-example
spec:
  serviceName: quoin-example
  selector:
    matchLabels: {app: quoin-example}
  template:
    metadata:
      labels: {app: quoin-example}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext:
        runAsNonRoot: true
        # On OpenShift, remove these two.
        runAsUser: 1000
        fsGroup: 1000
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: example
          image: busybox:1.37
          command: [sh, -ec, "date >>/data/starts; sync /data/starts; cat /data/starts; exec sleep 365d"]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        storageClassName: quoin
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
