{{- if .Values.machines.enabled -}}
{{- if and (eq .Values.admin.tokenFrom "controller") (not .Values.machines.existingSecret) -}}
{{- fail "the controller does not make the groups' secret: set machines.existingSecret, or admin.tokenFrom=helm" -}}
{{- end -}}
{{- if and .Values.tls.enabled .Values.tls.plaintextClients -}}
{{- fail "a machine has one client port for each group: choose tls.enabled or tls.plaintextClients" -}}
{{- end -}}
{{- if not .Values.machines.existingSecret -}}
{{- $name := include "quorate.name" . -}}
{{- $kept := lookup "v1" "Secret" .Release.Namespace (printf "%s-groups" $name) -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-groups
  labels: {app.kubernetes.io/name: {{ $name }}}
  # The volumes outlive the release, and are useless without it.
  annotations: {helm.sh/resource-policy: keep}
data:
  secret: {{ dig "data" "secret" (randAlphaNum 43 | b64enc) $kept }}
{{- end }}
{{- end }}
