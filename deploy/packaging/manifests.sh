#!/usr/bin/env bash
# Writes the generated files of deploy/kubernetes/operator into the given directory. tenure-operator
# and helm must be on the PATH.
set -euo pipefail
tenure-operator --print-crds > "$1/crds.yaml"
{
  echo "# Generated from deploy/helm/tenure by \`make manifests\`."
  # Versions of helm differ in their blank lines.
  helm template tenure "$(dirname "$0")/../helm/tenure" --namespace tenure --kube-version 1.33.0 --set cell.enabled=false | grep .
} > "$1/operator.yaml"
