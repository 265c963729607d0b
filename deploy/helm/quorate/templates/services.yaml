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
  ports:
    - {name: peers, port: {{ ternary 2280 2281 .Values.machines.enabled }}, targetPort: peers}
    - {name: admin, port: {{ ternary 2480 2381 .Values.machines.enabled }}, targetPort: admin}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  {{- if .Values.machines.enabled }}
  # Only the machines with a replica of group 1 answer, so clients need every address.
  clusterIP: None
  {{- end }}
  selector: {app.kubernetes.io/name: {{ $name }}}
  ports:
    {{- if or .Values.machines.enabled (include "quorate.hasPlaintextClients" .) }}
    - {name: clients, port: 2181, targetPort: clients}
    {{- end }}
    {{- if and .Values.tls.enabled (not .Values.machines.enabled) }}
    - {name: clients-tls, port: 2182, targetPort: clients-tls}
    {{- end }}
