#!/usr/bin/env bash
# Takes one step of a password change or CA rotation on a release's generated Secrets, and waits until every node has
# reloaded them. See docs/operate/kubernetes-secrets.md.
set -euo pipefail

case ${2:-} in
    --add-passwords | --remove-old-passwords) files="auth file" ;;
    --add-ca | --switch-ca | --remove-old-ca) files="peer certificates" ;;
    *)
        echo "usage: $0 STATEFULSET STEP [KUBECTL_OPTION...]
Password change, in this order: --add-passwords, --remove-old-passwords
CA rotation, in this order:     --add-ca, --switch-ca, --remove-old-ca" >&2
        exit 2
        ;;
esac
name=$1
step=$2
kubectl=(kubectl "${@:3}")

fail() {
    echo "rotate.sh: $*" >&2
    exit 1
}

# field OBJECT JSONPATH
field() {
    "${kubectl[@]}" get "$1" -o "jsonpath={$2}"
}

# last_reload POD_NUMBER: prints that log line, if any.
last_reload() {
    "${kubectl[@]}" logs --timestamps "$name-$1" | sed -n "/reloaded $files/p" | tail -n 1
}

# await_reload POD_NUMBER PREVIOUS_LINE
await_reload() {
    local deadline=$((SECONDS + 180)) line
    until line=$(last_reload "$1") && [ -n "$line" ] && [ "$line" != "$2" ]; do
        [ $SECONDS -lt $deadline ] ||
            fail "the Secrets have changed, but $name-$1 has not logged \"reloaded $files\" at level info." \
                "Before the next step, fix any error in its log, and restart the pods one at a time"
        sleep 1
    done
}

run_job() {
    local job=$name-rotate-$RANDOM$RANDOM
    local patch='[{"op": "add", "path": "/spec/template/spec/containers/0/args/-", "value": "'$step'"},
        {"op": "add", "path": "/spec/backoffLimit", "value": 0},
        {"op": "add", "path": "/spec/ttlSecondsAfterFinished", "value": 3600},
        {"op": "remove", "path": "/metadata/ownerReferences"}]'
    "${kubectl[@]}" create job "$job" --from "cronjob/$name-renew" --dry-run=client -o json |
        "${kubectl[@]}" patch --local -f - --type json --patch "$patch" -o json |
        "${kubectl[@]}" create -f - >/dev/null
    local conditions=''
    # The Job has a deadline.
    until [[ $conditions =~ Complete|Failed ]]; do
        sleep 1
        conditions=$(field "job/$job" '.status.conditions[*].type')
    done
    "${kubectl[@]}" logs "job/$job" || echo "The Job has no log; see: kubectl events --types=Warning" >&2
    "${kubectl[@]}" delete "job/$job" >/dev/null
    [[ $conditions == *Complete* ]] || fail "$step failed"
}

generated=$(field "statefulset/$name" .metadata.annotations.rs-registry/generated)
[ -n "$generated" ] || fail "the chart generates no Secrets for $name; update your own, as docs/operate/security.md describes"
[[ $step != *-ca || $generated == *tls.peerSecret* ]] || files="client port certificates"
"${kubectl[@]}" rollout status "statefulset/$name" --timeout 30s >/dev/null ||
    fail "nothing was changed, because a pod that is not ready could miss this step; repair it first"

numbers=$(seq "$(field "statefulset/$name" .spec.replicas)")
previous_reloads=()
for number in $numbers; do
    previous_reloads[number]=$(last_reload "$number")
done
run_job
for number in $numbers; do
    # A change to a pod makes the kubelet refresh its Secrets immediately, instead of within a minute or two.
    "${kubectl[@]}" annotate --overwrite "pod/$name-$number" "rs-registry/rotated-at=$(date +%s)" >/dev/null || true
done
for number in $numbers; do
    await_reload "$number" "${previous_reloads[number]}"
done
echo "Every node has reloaded its $files."
