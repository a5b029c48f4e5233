# A pod that only mounts the volume of a stopped peer, for `quorate recover` and `quorate restore`.
apiVersion: v1
kind: Pod
metadata: { name: quorate-offline }
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: quorate
      image: registry.example.org/quorate
      command: [sh, -ec, 'install -m 600 /secrets/* /tmp; exec sleep infinity']
      # The pod is ready once the secrets are copied.
      readinessProbe:
        exec: { command: [test, -e, /tmp/token] }
        periodSeconds: 1
      securityContext:
        readOnlyRootFilesystem: true
        allowPrivilegeEscalation: false
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: data, mountPath: /data }
        - { name: tmp, mountPath: /tmp }
        - { name: secrets, mountPath: /secrets, readOnly: true }
  volumes:
    - name: data
      persistentVolumeClaim: { claimName: data-quorate-0 }
    - name: tmp
      emptyDir: { medium: Memory }
    - name: secrets
      secret: { secretName: quorate, defaultMode: 288 } # 0440
