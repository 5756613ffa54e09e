{{- if .Values.cell.enabled }}
{{- if and .Release.IsInstall (not .Values.cell.managed.backup) (.Capabilities.APIVersions.Has "tenure.dev/v1alpha1/Cell") }}
{{- with lookup "tenure.dev/v1alpha1" "Cell" "" .Values.cell.name | dig "spec" "managed" "backup" "" }}
{{- fail (printf "these values would switch off the backup of the running Cell %s: give the values of the earlier installation, with --set-json 'cell.managed.backup=%s'" $.Values.cell.name (toJson .)) }}
{{- end }}
{{- end }}
{{- $image := .Values.image }}
{{- $defaults := dict "image" $image.repository "version" ($image.tag | default .Chart.AppVersion) "imagePullSecrets" $image.pullSecrets }}
{{- if eq (toString .Values.priorityClass) "false" }}
{{- $_ := set $defaults "priorityClassName" "" }}
{{- end }}
apiVersion: tenure.dev/v1alpha1
kind: Cell
metadata:
  name: {{ quote .Values.cell.name }}
  labels: {{ toJson .Values.cell.labels }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  {{- with pick .Values.cell "cordoned" "drain" "allowMoves" "capacity" "maxPerNamespace" "namespaceSelector" "maxLimits" }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  managed: {{- mergeOverwrite $defaults .Values.cell.managed | toYaml | nindent 4 }}
{{- end }}
