{{/*
The ports that others can dial, as a JSON map from a port's name to a list of numbers as text.
The pods, the Services and the network policy all follow it. For a machine, clients and dns are
those of group 1; the 98 ports after each belong to the other groups.
*/}}
{{- define "quorate.ports" -}}
{{- $ports := dict "clients" (list "2181") "clients-tls" list "dns" list "peers" (list "2280") "admin" (list "2480") -}}
{{- $names := dict "QUORATE_DNS_LISTEN" "dns" -}}
{{- if not .Values.machines.enabled -}}
{{- $_ := set $ports "peers" (list "2281") -}}
{{- $_ = set $ports "admin" (list "2381") -}}
{{- if not (include "quorate.hasPlaintextClients" .) }}{{ $_ = set $ports "clients" list }}{{ end -}}
{{- if .Values.tls.enabled }}{{ $_ = set $ports "clients-tls" (list "2182") }}{{ end -}}
{{- $names = merge $names (dict "QUORATE_LISTEN" "clients" "QUORATE_CLIENT_TLS_LISTEN" "clients-tls" "QUORATE_PEER_LISTEN" "peers" "QUORATE_ADMIN_LISTEN" "admin") -}}
{{- end -}}

{{- $given := dict -}}
{{- range $key, $value := .Values.settings -}}
{{- if not (kindIs "invalid" $value) -}}
{{- $_ := set $given (print "QUORATE_" (upper $key | replace "-" "_")) $value -}}
{{- end -}}
{{- end -}}
{{- range .Values.extraEnv }}{{ $_ := set $given .name (.value | default "") }}{{ end -}}

{{- range $variable, $name := $names -}}
{{- $text := include "quorate.settingText" (list (trimPrefix "QUORATE_" $variable | lower) (get $given $variable)) | nospace | lower -}}
{{- $found := list -}}
{{- range splitList "," $text -}}
{{- if and (regexMatch ":[0-9]+$" .) (not (regexMatch `^(127\.|localhost:|\[::1\])` .)) -}}
{{- $found = append $found (regexFind "[0-9]+$" .) -}}
{{- end -}}
{{- end -}}
{{- if or $found (eq $text "none") }}{{ $_ := set $ports $name (uniq $found) }}{{ end -}}
{{- end -}}
{{- if not (and $ports.peers $ports.admin) -}}
{{- fail "settings.peer_listen and settings.admin_listen cannot be none: the pods need both" -}}
{{- end -}}
{{- toJson $ports -}}
{{- end -}}

{{/* Lines for a list of ports. Arguments: the context, container or service, and the ports' names. */}}
{{- define "quorate.portLines" -}}
{{- $ports := include "quorate.ports" (first .) | fromJson -}}
{{- $isContainer := eq (index . 1) "container" -}}
{{- range $kind := slice . 2 -}}
{{- range $index, $port := get $ports $kind -}}
{{- $name := ternary $kind (printf "%s-%d" $kind (add1 $index)) (eq $index 0) -}}
{{- $key := ternary "containerPort" "port" $isContainer -}}
{{- if eq $kind "dns" }}
- {name: {{ $name }}, {{ $key }}: {{ $port }}, protocol: UDP}
- {name: {{ $name }}-tcp, {{ $key }}: {{ $port }}, protocol: TCP}
{{- else }}
- {name: {{ $name }}, {{ $key }}: {{ $port }}{{ if not $isContainer }}, targetPort: {{ $name }}{{ end }}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
