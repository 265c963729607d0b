{{- if .Values.networkPolicy.enabled -}}
{{- $name := include "quorate.name" . -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 2181}, {port: 2182}, {port: 2281}, {port: 2381}]
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: {{ $name }}}
    - ports: [{port: 2381}]
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: {{ $name }}-controller}
        - podSelector:
            matchLabels: {app.kubernetes.io/name: {{ $name }}-backup}
    {{- /* A rule with an empty `from` would admit everybody. */}}
    {{- range $kind, $ports := dict "clients" "[{port: 2181}, {port: 2182}]" "admin" "[{port: 2381}]" }}
    {{- with get $.Values.networkPolicy $kind }}
    - ports: {{ $ports }}
      {{- if kindIs "slice" . }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
    {{- end }}
{{- end }}
