apiVersion: v1
kind: Service
metadata: { name: quorate }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: quorate }
  ports: [{ name: peers, port: 7000, protocol: UDP }]
---
apiVersion: v1
kind: Service
metadata: { name: quorate-http }
spec:
  selector: { app: quorate }
  ports: [{ name: http, port: 8080 }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: quorate }
spec:
  serviceName: quorate
  replicas: 3
  podManagementPolicy: Parallel
  # The null removes the default of an existing StatefulSet, which is invalid beside OnDelete.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  selector: { matchLabels: { app: quorate } }
  template:
    metadata: { labels: { app: quorate } }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # A stop with --leave-on-stop may take 62 s, and any other 2 s.
      terminationGracePeriodSeconds: 70
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: { matchLabels: { app: quorate } }
      containers:
        - name: quorate
          image: registry.example.org/quorate
          # The peer refuses secrets that its group can read, so it gets private copies.
          command: [sh, -ec, 'install -m 600 /secrets/* /tmp; exec quorate "$@"', sh]
          args:
            - up
            - --name=$(POD_NAME)
            - --listen=0.0.0.0:7000
            - --crash-port=7000
            - --peer=quorate:7000
            - --expect=3
            - --reset-discovery
            - --key-file=/tmp/secret
            - --data-dir=/data/peer
            - --http=0.0.0.0:8080
            - --http-token-file=/tmp/token
            - --log-format=json
            - --no-ticket
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            # Commands under `kubectl exec` use these variables.
            - { name: QUORATE_HTTP, value: "127.0.0.1:8080" }
            - { name: QUORATE_HTTP_TOKEN_FILE, value: /tmp/token }
          ports:
            - { name: peers, containerPort: 7000, protocol: UDP }
            - { name: crashes, containerPort: 7000 }
            - { name: http, containerPort: 8080 }
          resources:
            requests: { cpu: 500m, memory: 2Gi }
            limits: { memory: 2Gi }
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          lifecycle:
            preStop: { exec: { command: [sleep, "5"] } }
          startupProbe:
            tcpSocket: { port: http }
            periodSeconds: 2
            failureThreshold: 300
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
          livenessProbe:
            tcpSocket: { port: http }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: tmp, mountPath: /tmp }
            - { name: secrets, mountPath: /secrets, readOnly: true }
      volumes:
        - name: tmp
          emptyDir: { medium: Memory }
        - name: secrets
          secret: { secretName: quorate, defaultMode: 288 } # 0440
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 10Gi } }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: quorate }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: quorate } }
