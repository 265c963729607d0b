{{- $name := include "quorate.name" . -}}
{{- $names := include "quorate.certificateNames" . | fromJsonArray -}}
{{- if and .Values.tls.existingSecret .Values.tls.issuerRef -}}
{{- fail "tls.existingSecret and tls.issuerRef are both set: choose one" -}}
{{- end -}}

{{- if include "quorate.makesCertificates" . -}}
{{- $days := int .Values.tls.days -}}
{{- $kept := dict -}}
{{- range list "ca" "client-ca" "tls" "client" -}}
{{- $_ := set $kept . (lookup "v1" "Secret" $.Release.Namespace (printf "%s-%s" $name .)).data -}}
{{- end -}}

{{- /* Clients have a CA of their own, so that no client's certificate can be a node's. */ -}}
{{- $cas := dict -}}
{{- range $ca, $signed := dict "ca" "tls" "client-ca" "client" -}}
{{- with get $kept $ca -}}
{{- $_ := set $cas $ca (buildCustomCert (get . "tls.crt") (get . "tls.key")) -}}
{{- else -}}
{{- if get $kept $signed -}}
{{- fail (printf "the Secret %s-%s exists without %s-%s, which signed it: restore that, or name your own certificates in tls.existingSecret" $name $signed $name $ca) -}}
{{- end -}}
{{- $_ := set $cas $ca (genCA (printf "%s-%s" $name $ca) (max $days 3650 | int)) -}}
{{- end -}}
{{- end -}}
{{- $nodeCa := get $cas "ca" -}}
{{- $clientCa := get $cas "client-ca" -}}

{{- range $part := list "ca" "client-ca" "tls" "client" }}
{{- $data := get $kept $part }}
{{- if not $data }}
{{- $pair := get $cas $part }}
{{- if eq $part "tls" }}{{ $pair = genSignedCert $name nil $names $days $nodeCa }}{{ end }}
{{- if eq $part "client" }}{{ $pair = genSignedCert (printf "%s-client" $name) nil nil $days $clientCa }}{{ end }}
{{- /* Commands in a node's pod show the node's certificate on the client port. */}}
{{- $trusted := ternary (print $clientCa.Cert $nodeCa.Cert) $nodeCa.Cert (eq $part "client-ca") }}
{{- $data = dict "tls.crt" (b64enc $pair.Cert) "tls.key" (b64enc $pair.Key) "ca.crt" (b64enc $trusted) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-{{ $part }}
  labels: {app.kubernetes.io/name: {{ $name }}}
type: kubernetes.io/tls
data: {{- toYaml $data | nindent 2 }}
{{- end }}

{{- else if and .Values.tls.enabled .Values.tls.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  secretName: {{ $name }}-tls
  issuerRef: {{- toYaml .Values.tls.issuerRef | nindent 4 }}
  commonName: {{ $name }}
  usages: [digital signature, key encipherment, server auth, client auth]
  dnsNames: {{- toYaml $names | nindent 4 }}
{{- end }}
