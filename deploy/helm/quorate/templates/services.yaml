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
    - {name: peers, port: 2281, targetPort: peers}
    - {name: admin, port: 2381, targetPort: admin}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  selector: {app.kubernetes.io/name: {{ $name }}}
  ports:
    {{- if include "quorate.hasPlaintextClients" . }}
    - {name: clients, port: 2181, targetPort: clients}
    {{- end }}
    {{- if .Values.tls.enabled }}
    - {name: clients-tls, port: 2182, targetPort: clients-tls}
    {{- end }}
