{{- if .Values.networkPolicy.enabled -}}
{{- $name := include "quorate.name" . -}}
{{- $all := "[{port: 2181}, {port: 2182}, {port: 2281}, {port: 2381}]" -}}
{{- $clients := "[{port: 2181}, {port: 2182}]" -}}
{{- $admin := "[{port: 2381}]" -}}
{{- if .Values.machines.enabled -}}
{{- $all = "[{port: 2181, endPort: 2480}]" -}}
{{- $clients = "[{port: 2181, endPort: 2279}]" -}}
{{- $admin = "[{port: 2381, endPort: 2480}]" -}}
{{- end -}}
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
    - ports: {{ $all }}
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: {{ $name }}}
    - ports: {{ $admin }}
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: {{ $name }}-controller}
        - podSelector:
            matchLabels: {app.kubernetes.io/name: {{ $name }}-backup}
    {{- /* A rule with an empty `from` would admit everybody. */}}
    {{- range $kind, $ports := dict "clients" $clients "admin" $admin }}
    {{- with get $.Values.networkPolicy $kind }}
    - ports: {{ $ports }}
      {{- if kindIs "slice" . }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
    {{- end }}
{{- end }}
