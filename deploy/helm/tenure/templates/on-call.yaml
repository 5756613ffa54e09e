{{- $onCall := .Values.onCall | default dict }}
{{- $cells := $onCall.otherCells | default list }}
{{- if .Values.cell.enabled }}
{{- $cells = concat $cells (list .Values.cell.name) (keys (.Values.moreCells | default dict) | sortAlpha) }}
{{- end }}
{{- $members := list }}
{{- range $cell := $cells }}
{{- range until 5 }}
{{- $members = append $members (printf "tenure-%s-%d" $cell .) }}
{{- end }}
{{- end }}
{{- range $role, $groups := dict "viewer" $onCall.viewers "administrator" $onCall.administrators }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: tenure-{{ $role }}}
rules:
  - {apiGroups: [tenure.dev], resources: [cells, tenants], verbs: [get, list, watch]}
  {{- if eq $role "administrator" }}
  - {apiGroups: [tenure.dev], resources: [tenants], verbs: [patch]}
  {{- end }}
  - {apiGroups: [kamaji.clastix.io], resources: [tenantcontrolplanes, datastores], verbs: [get, list, watch]}
  # A control plane's pods may be in any namespace.
  - {apiGroups: [""], resources: [pods], verbs: [get, list, watch]}
  # The events of a Cell are in the namespace default, and those of a Tenant in its own.
  - {apiGroups: [""], resources: [events], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: tenure-{{ $role }}, namespace: {{ $.Release.Namespace }}}
rules:
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch]}
  {{- /* A rule without names would reach the operator, whose account reads all Secrets. */}}
  {{- if $members }}
  - {apiGroups: [""], resources: [pods/log], resourceNames: {{ toJson $members }}, verbs: [get]}
  {{- if eq $role "administrator" }}
  - {apiGroups: [""], resources: [pods/exec], resourceNames: {{ toJson $members }}, verbs: [get, create]}
  {{- end }}
  {{- end }}
{{- if $groups }}
{{- $subjects := list }}
{{- range $groups }}
{{- $subjects = append $subjects (dict "apiGroup" "rbac.authorization.k8s.io" "kind" "Group" "name" .) }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: tenure-{{ $role }}, namespace: {{ $.Release.Namespace }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: tenure-{{ $role }}}
subjects: {{ toJson $subjects }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: tenure-{{ $role }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: tenure-{{ $role }}}
subjects: {{ toJson $subjects }}
{{- end }}
{{- end }}
