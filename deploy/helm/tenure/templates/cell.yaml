{{- if .Values.cell.enabled }}
{{- $image := .Values.image }}
{{- $defaults := dict "image" $image.repository "version" ($image.tag | default .Chart.AppVersion) "imagePullSecrets" $image.pullSecrets }}
apiVersion: tenure.dev/v1alpha1
kind: Cell
metadata:
  name: {{ quote .Values.cell.name }}
  labels: {{ toJson .Values.cell.labels }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  {{- with pick .Values.cell "cordoned" "drain" "allowMoves" "capacity" "maxPerNamespace" "namespaceSelector" "maxLimits" }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  managed: {{- mergeOverwrite $defaults .Values.cell.managed | toYaml | nindent 4 }}
{{- end }}
