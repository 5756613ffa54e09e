{{- range $name, $entries := .Values.secrets }}
{{- $present := lookup "v1" "Secret" $.Release.Namespace $name | dig "data" "key" "" | b64dec }}
{{- $given := $entries.key | default "" | toString }}
{{- if $present }}
{{- $isKept := false }}
{{- range regexFindAll "(?m)^[^#\\s]+" $present -1 }}
{{- $isKept = or $isKept (contains . $given) }}
{{- end }}
{{- if not $isKept }}
{{- fail (printf "these values would replace the key in the Secret %s, and only that key opens what it has sealed: give the earlier key too, as a further line" $name) }}
{{- end }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ quote $name }}
  namespace: {{ $.Release.Namespace }}
  # Cells outlive the operator, and need their keys.
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
data:
  {{- range $entry, $value := $entries }}
  {{ quote $entry }}: {{ toString $value | b64enc | quote }}
  {{- end }}
{{- end }}
