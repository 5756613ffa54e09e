{{- range $name, $entries := .Values.secrets }}
{{- $present := lookup "v1" "Secret" $.Release.Namespace $name | dig "data" "key" "" | b64dec }}
{{- $given := $entries.key | default "" | toString }}
{{- /* The operator keeps every key that it has seen. This guard is for a key that it has not. */}}
{{- with regexFind "(?m)^[^#\\s]+" $present }}
{{- if not (contains . $given) }}
{{- fail (printf "these values would replace the key in the first line of the Secret %s, and only that key opens what it has sealed: give that key too, or remove secrets.%s from the values, which leaves the Secret as it is" $name $name) }}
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
