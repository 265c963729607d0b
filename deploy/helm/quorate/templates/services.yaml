{{- $name := include "quorate.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  clusterIP: None
  # Nodes that are not ready must find each other, or none of them ever becomes ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: {{ $name }}}
  ports: {{- include "quorate.portLines" (list . "service" "peers" "admin") | trim | nindent 4 }}
{{- /* DNS has its own: a patch of Helm 3 or kubectl cannot add one port with two protocols. */}}
{{- range $suffix, $kinds := dict "" (list "clients" "clients-tls") "-dns" (list "dns") }}
{{- with include "quorate.portLines" (concat (list $ "service") $kinds) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}{{ $suffix }}
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  {{- if $.Values.machines.enabled }}
  # Each group answers at its own port, and only on some machines, so clients need every address.
  clusterIP: None
  # A machine is unready while one of its groups is, which holds evictions back. The others serve.
  publishNotReadyAddresses: true
  {{- end }}
  selector: {app.kubernetes.io/name: {{ $name }}}
  ports: {{- trim . | nindent 4 }}
{{- end }}
{{- end }}
