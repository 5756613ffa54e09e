{{- if .Values.cell.enabled }}
{{- $image := .Values.image }}
{{- $defaults := dict "image" $image.repository "version" ($image.tag | default .Chart.AppVersion) "imagePullSecrets" $image.pullSecrets }}
{{- if eq (toString .Values.priorityClass) "false" }}
{{- $_ := set $defaults "priorityClassName" "" }}
{{- end }}
{{- $cells := dict .Values.cell.name .Values.cell }}
{{- range $name, $own := .Values.moreCells }}
{{- if eq $name $.Values.cell.name }}
{{- fail (printf "moreCells names %s, which is cell.name: give its settings in cell" $name) }}
{{- end }}
{{- /* These concern one cell at one time, so no other cell inherits them. */}}
{{- $shared := omit (deepCopy $.Values.cell) "cordoned" "drain" }}
{{- $_ := set $shared "managed" (omit $shared.managed "bootstrap" "paused") }}
{{- $_ := set $cells $name (mergeOverwrite $shared $own) }}
{{- end }}
{{- range $name, $cell := $cells }}
{{- if and $.Release.IsInstall (not $cell.managed.backup) ($.Capabilities.APIVersions.Has "tenure.dev/v1alpha1/Cell") }}
{{- with lookup "tenure.dev/v1alpha1" "Cell" "" $name | dig "spec" "managed" "backup" "" }}
{{- fail (printf "these values would switch off the backup of the running Cell %s: give the values of the earlier installation, with --set-json 'cell.managed.backup=%s'" $name (toJson .)) }}
{{- end }}
{{- end }}
---
apiVersion: tenure.dev/v1alpha1
kind: Cell
metadata:
  name: {{ quote $name }}
  labels: {{ toJson $cell.labels }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  {{- with pick $cell "cordoned" "drain" "allowMoves" "capacity" "maxPerNamespace" "namespaceSelector" "maxLimits" }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  managed: {{- mergeOverwrite (deepCopy $defaults) $cell.managed | toYaml | nindent 4 }}
{{- end }}
{{- end }}
