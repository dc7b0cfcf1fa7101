#!/bin/sh
# Ryuk's protocol: acknowledges a label filter, and removes its containers when the client disconnects.
set -eu
read -r line
label=$(echo "${line#label=}" | tr -d '\r')
echo ACK
cat >/dev/null
for id in $(api --get --data-urlencode "filters={\"label\": [\"$label\"]}" http://docker/containers/json | grep -o '"Id":"[^"]*' | cut -c7-); do
    case $id in "$(hostname)"*) continue ;; esac
    api --request DELETE "http://docker/containers/$id?force=true"
done
