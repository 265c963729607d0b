{{- $name := include "quorate.name" . -}}
{{- $makesToken := and (eq .Values.admin.tokenFrom "controller") (not .Values.admin.existingSecret) -}}
{{- $pods := list -}}
{{- range until 9 }}{{ $pods = append $pods (printf "%s-%d" $name .) }}{{ end -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-controller
  labels: {app.kubernetes.io/name: {{ $name }}-controller}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-controller
  labels: {app.kubernetes.io/name: {{ $name }}-controller}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $name }}]
    verbs: [get]
  # Only the scale: whoever may change a pod's template can read every Secret of the namespace.
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    resourceNames: [{{ $name }}]
    verbs: [patch]
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [{{ join ", " $pods }}]
    verbs: [get, delete]
  - apiGroups: [""]
    resources: [pods/eviction]
    resourceNames: [{{ join ", " $pods }}]
    verbs: [create]
  {{- if $makesToken }}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ $name }}-admin]
    verbs: [get, patch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-controller
  labels: {app.kubernetes.io/name: {{ $name }}-controller}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-controller}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-controller}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-controller
  labels: {app.kubernetes.io/name: {{ $name }}-controller}
spec:
  # It replaces outdated pods and scales. The nodes serve without it.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}-controller}
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ $name }}-controller}
    spec:
      serviceAccountName: {{ $name }}-controller
      {{- include "quorate.pod" . | nindent 6 }}
      containers:
        - name: controller
          {{- include "quorate.container" . | nindent 10 }}
          {{- /* An image that would take machines for nodes refuses the option. */}}
          args: [cluster, control, {{ $name }}{{ if .Values.machines.enabled }}, --machines{{ end }}{{ if $makesToken }}, --make-token, {{ $name }}-admin{{ end }}]
          env: {{- include "quorate.callerEnv" . | nindent 12 }}
          resources: {{- toYaml .Values.controller.resources | nindent 12 }}
          volumeMounts: {{- include "quorate.secretMounts" . | nindent 12 }}
      volumes:
        {{- include "quorate.tokenVolume" . | nindent 8 }}
        {{- if $makesToken }}
            optional: true
        {{- end }}
        {{- if .Values.tls.enabled }}{{ include "quorate.caVolume" . | nindent 8 }}{{ end }}
