{{- $name := include "quorate.name" . -}}
{{- $hosts := include "quorate.hosts" (list . 9) | fromJsonArray -}}
{{- $scheme := ternary "HTTPS" "HTTP" .Values.tls.enabled -}}

{{- /* No setting depends on the number of pods, so scaling restarts none. */ -}}
{{- $settings := dict
  "data" "/data/node"
  "cluster" (printf "1=%s:2281,2=%s:2281,3=%s:2281" (index $hosts 0) (index $hosts 1) (index $hosts 2))
  "other_members" (printf "%s:2281" (join ":2281," (slice $hosts 3)))
  "listen" (ternary "0.0.0.0:2181" "none" (not (empty (include "quorate.hasPlaintextClients" .))))
  "peer_listen" "0.0.0.0:2281"
  "admin_listen" "0.0.0.0:2381"
  "admin_public" .Values.admin.public
  "admin_token_file" "/secrets/admin/token"
  "log_format" "json"
-}}
{{- $clientCa := .Values.tls.clientCaSecret -}}
{{- if include "quorate.makesCertificates" . -}}
{{- $clientCa = $clientCa | default (printf "%s-client-ca" $name) -}}
{{- end -}}
{{- if .Values.tls.enabled -}}
{{- $settings = merge $settings (dict
  "tls_ca" "/secrets/tls/ca.crt"
  "tls_cert" "/secrets/tls/tls.crt"
  "tls_key" "/secrets/tls/tls.key"
  "client_tls_listen" "0.0.0.0:2182"
  "admin_tls" "on"
) -}}
{{- if $clientCa }}{{ $_ := set $settings "client_tls_ca" "/secrets/client-ca/ca.crt" }}{{ end -}}
{{- end -}}
{{- range $key, $value := .Values.settings -}}
{{- if not (kindIs "invalid" $value) }}{{ $_ := set $settings (lower $key | replace "-" "_") $value }}{{ end -}}
{{- end -}}

{{- /* Helm leaves the number of running pods as it is: members must leave before their pods. */ -}}
{{- $replicas := int .Values.replicas -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}{{ $replicas = int .spec.replicas }}{{ end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
  {{- if ne $replicas (int .Values.replicas) }}
  annotations: {quorate/replicas: "{{ .Values.replicas }}"}
  {{- end }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ $replicas }}
  # A cold cluster needs a majority before any node is ready: start all at once.
  podManagementPolicy: Parallel
  # RollingUpdate would stop a pod while another is down. {{ $name }}-controller replaces the pods.
  updateStrategy: {type: OnDelete}
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  template:
    metadata:
      labels: {{- merge (dict "app.kubernetes.io/name" $name) .Values.podLabels | toYaml | nindent 8 }}
      {{- $scrape := dict "prometheus.io/scrape" "true" "prometheus.io/port" "2381" "prometheus.io/path" "/metrics" "prometheus.io/scheme" (lower $scheme) }}
      annotations: {{- mergeOverwrite $scrape .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      # More than drain_timeout: leadership is handed over before the process ends.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      {{- include "quorate.pod" . | nindent 6 }}
      affinity:
        podAntiAffinity:
          # Two nodes on one machine fail together.
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: {{ $name }}}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: {{ $name }}}
          {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: {{ $name }}}
      containers:
        - name: quorate
          {{- include "quorate.container" . | nindent 10 }}
          args: [serve, --id, auto]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: QUORATE_PEER_ADDRESS, value: "$(POD_NAME).{{ $name }}-peers:2281"}
            # A removed node joins again only in a new pod.
            - name: QUORATE_REJOIN_TICKET
              valueFrom: {fieldRef: {fieldPath: metadata.uid}}
            {{- range $key, $value := $settings }}
            - {name: QUORATE_{{ upper $key }}, value: {{ include "quorate.settingText" (list $key $value) | quote }}}
            {{- end }}
            # For commands under kubectl exec.
            {{- if .Values.tls.enabled }}
            - {name: QUORATE_ADMIN, value: "$(POD_NAME).{{ $name }}-peers:2381"}
            - {name: QUORATE_SERVERS, value: "$(POD_NAME).{{ $name }}-peers:2182"}
            {{- else }}
            - {name: QUORATE_ADMIN, value: "127.0.0.1:2381"}
            - {name: QUORATE_SERVERS, value: "127.0.0.1:2181"}
            {{- end }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            {{- if include "quorate.hasPlaintextClients" . }}
            - {name: clients, containerPort: 2181}
            {{- end }}
            {{- if .Values.tls.enabled }}
            - {name: clients-tls, containerPort: 2182}
            {{- end }}
            - {name: peers, containerPort: 2281}
            - {name: admin, containerPort: 2381}
          startupProbe:
            httpGet: {path: /live, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 2
            failureThreshold: 150
          # Restart only if the event loop hangs. Never probe /ready here: without a quorum
          # no node is ready, and restarting them all does not help.
          livenessProbe:
            httpGet: {path: /live, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /ready, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- include "quorate.secretMounts" . | nindent 12 }}
            {{- if and .Values.tls.enabled $clientCa }}
            - {name: client-ca, mountPath: /secrets/client-ca, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        {{- include "quorate.tokenVolume" . | nindent 8 }}
        {{- if .Values.tls.enabled }}
        - name: tls
          secret:
            secretName: {{ include "quorate.tlsSecret" . }}
            defaultMode: 288  # 0440
        {{- if $clientCa }}
        - name: client-ca
          secret:
            secretName: {{ $clientCa }}
            items: [{key: ca.crt, path: ca.crt}]
        {{- end }}
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels: {app.kubernetes.io/name: {{ $name }}}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
