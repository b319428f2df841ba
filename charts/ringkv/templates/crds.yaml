{{- if .Values.crds.enabled }}
{{- /* Deleting a CRD deletes all its objects, so neither Helm nor a GitOps tool may do that. */}}
{{- $keep := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false" "kustomize.toolkit.fluxcd.io/prune" "disabled" }}
{{- range $path, $_ := .Files.Glob "files/crds/*.yaml" }}
{{- $crd := $.Files.Get $path | fromYaml }}
{{- $metadata := include "ringkv.metadata" (dict "root" $ "annotations" $keep) | fromYaml }}
{{- $_ := set $crd "metadata" (set $metadata "name" $crd.metadata.name) }}
---
{{ toYaml $crd }}
{{- end }}
{{- end }}
