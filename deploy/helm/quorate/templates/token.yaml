{{- if not .Values.admin.existingSecret -}}
{{- $name := include "quorate.name" . -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-admin
  labels: {app.kubernetes.io/name: {{ $name }}}
{{- if eq .Values.admin.tokenFrom "helm" }}
{{- $kept := lookup "v1" "Secret" .Release.Namespace (printf "%s-admin" $name) }}
data:
  token: {{ dig "data" "token" (randAlphaNum 43 | b64enc) $kept }}
{{- else }}
# {{ $name }}-controller writes a random token here.
{{- end }}
{{- end }}
