{{- if .Values.userRoles.enabled }}
{{- $name := printf "%s-%s" .Release.Namespace (include "ringkv.name" .) }}
{{- $labels := include "ringkv.labels" . }}
{{- $kinds := "kvclusters, kvtables, kvaccesskeys, kvbackups, kvbackupschedules, kvrestores, kvpipelines, kvcaches" }}
# No spec or status holds a secret.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-view
  labels: {{- $labels | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [ringkv.dev]
  resources: [{{ $kinds }}, kvclusters/scale, kvpipelines/scale, kvcaches/scale]
  verbs: [get, list, watch]
---
# `edit` and `admin` can already read Secrets and create pods, so these rules give them no more
# access to data. Only the operator writes a status. See docs/architecture/threat-model.md.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-edit
  labels: {{- $labels | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [ringkv.dev]
  resources: [{{ $kinds }}]
  verbs: [create, update, patch, delete, deletecollection]
- apiGroups: [ringkv.dev]
  resources: [kvclusters/scale, kvpipelines/scale, kvcaches/scale]
  verbs: [update, patch]
{{- end }}
