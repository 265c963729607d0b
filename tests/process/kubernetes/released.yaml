# Three quorate nodes. Node ids are the pods' ordinals plus one; members find each other by the
# names that the headless service gives them. docs/deploying.md says what to adapt:
# image, storage class and size, requests and limits, the number of nodes (in two places).
---
apiVersion: v1
kind: Service
metadata:
  name: quorate-peers
  labels: {app.kubernetes.io/name: quorate}
spec:
  clusterIP: None
  # Nodes that are not ready must find each other, or none of them ever becomes ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: quorate}
  ports:
    - {name: peers, port: 2281, targetPort: peers}
    - {name: admin, port: 2381, targetPort: admin}
---
apiVersion: v1
kind: Service
metadata:
  name: quorate
  labels: {app.kubernetes.io/name: quorate}
spec:
  selector: {app.kubernetes.io/name: quorate}
  ports:
    - {name: clients, port: 2181, targetPort: clients}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
  labels: {app.kubernetes.io/name: quorate}
spec:
  # One at a time, and the next only when the last serves again. Right for five nodes too.
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: quorate}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  labels: {app.kubernetes.io/name: quorate}
spec:
  serviceName: quorate-peers
  replicas: 3
  # A cold cluster needs a majority before any node is ready: start all at once.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  minReadySeconds: 5
  selector:
    matchLabels: {app.kubernetes.io/name: quorate}
  template:
    metadata:
      labels: {app.kubernetes.io/name: quorate}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "2381"
        prometheus.io/path: /metrics
    spec:
      # More than drain_timeout: leadership is handed over before the process ends.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      # Else Kubernetes sets QUORATE_PORT and others for the service of that name, and the node
      # refuses variables that it does not know.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          # Two nodes on one machine fail together: better to leave a pod pending.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: quorate}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: quorate}
      containers:
        - name: quorate
          image: quorate:0.1.0
          command: ["/bin/sh", "-ec"]
          args:
            - exec quorate serve --id "$(( ${HOSTNAME##*-} + 1 ))"
          env:
            - name: QUORATE_CLUSTER
              value: "1=quorate-0.quorate-peers:2281,2=quorate-1.quorate-peers:2281,3=quorate-2.quorate-peers:2281"
            - {name: QUORATE_DATA, value: /data/node}
            - {name: QUORATE_LISTEN, value: "0.0.0.0:2181"}
            - {name: QUORATE_PEER_LISTEN, value: "0.0.0.0:2281"}
            - {name: QUORATE_ADMIN_LISTEN, value: "0.0.0.0:2381"}
            - {name: QUORATE_LOG_FORMAT, value: json}
          ports:
            - {name: clients, containerPort: 2181}
            - {name: peers, containerPort: 2281}
            - {name: admin, containerPort: 2381}
          # Loading a large tree comes before the admin address answers.
          startupProbe:
            httpGet: {path: /live, port: admin}
            periodSeconds: 2
            failureThreshold: 150
          # Restart only if the event loop hangs. Never probe /ready here: without a quorum
          # no node is ready, and restarting them all does not help.
          livenessProbe:
            httpGet: {path: /live, port: admin}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /ready, port: admin}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources:
            requests: {cpu: "1", memory: 512Mi}
            # No CPU limit: a throttled node misses heartbeats and loses leadership.
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels: {app.kubernetes.io/name: quorate}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 8Gi}
