# shellcheck shell=bash
# What the scenarios do with the release "registry". Each runs in a directory with a copy of deploy/.

heartbeats=$(realpath "$(dirname "${BASH_SOURCE[0]}")/heartbeats.py")
name=registry-rs-registry
pod_urls=("https://$name-"{1,2,3}".$name-peers.default:8761")

# follow HEADING NUMBER [PAGE]: runs a code block of the manual.
follow() {
    local commands
    commands=$(block "${3:-kubernetes*.md}" "$1" "$2")
    # `set -e` ignores a failure in the middle of an && list, but not that of eval.
    eval "$commands"
}

# noted INTRODUCTION: the indented paragraph that follows this text in the chart's notes.
noted() {
    helm get notes registry | awk -v RS= -v introduction="$1" '
        is_next { print; found = 1; exit }
        index($0, introduction) { is_next = 1 }
        END { if (!found) print "echo missing paragraph >&2; false" }'
}

follow_notes() {
    local commands
    commands=$(noted "$1")
    eval "$commands"
}

# The manual's commands would wait forever.
kubectl() {
    timeout --foreground 300 "$(type -P kubectl)" "$@"
}

# The machines already have the images, so these only record their arguments.
docker() {
    echo "$*" >>docker.log
}

kind() {
    echo "$*" >>kind.log
}

# use_chart COMMIT|current
use_chart() {
    [ -e current-helm ] || cp -a deploy/helm current-helm
    rm -r deploy/helm
    if [ "$1" = current ]; then
        cp -a current-helm deploy/helm
    else
        git -C "$(dirname "$heartbeats")/../../../.." archive "$1" deploy/helm | tar -x
    fi
}

upgrade() {
    helm upgrade registry deploy/helm/rs-registry --reuse-values "$@" >/dev/null
}

await_rollout() {
    kubectl rollout status statefulset/$name
}

# assert_fails TEXT COMMAND...
assert_fails() {
    local output
    ! output=$("${@:2}" 2>&1) || fail "expected an error from: ${*:2}"
    [[ $output == *"$1"* ]] || fail "expected \"$1\" in: $output"
}

# Connects the CLI with ca.pem and admin.password. Unlike a port forward, the pods' names survive their restarts.
connect() {
    local IFS=,
    export RS_REGISTRY_URLS="${pod_urls[*]/\/\////admin@}"
    export RS_REGISTRY_CA_FILE=$PWD/ca.pem RS_REGISTRY_PASSWORD_FILE=$PWD/admin.password
}

# register ID: the instance outlives the scenario.
register() {
    curl -fsS --max-time 10 --cacert ca.pem --user "apps:$(cat apps.password)" "${pod_urls[0]}/eureka/apps/STORED" \
        -H 'Content-Type: application/json' --data @- <<END
{"instance": {"instanceId": "$1", "app": "STORED", "hostName": "$1", "ipAddr": "127.0.0.1", "status": "UP",
  "dataCenterInfo": {"name": "MyOwn"}, "leaseInfo": {"durationInSecs": 3600}}}
END
}

# assert_instances ID...
assert_instances() {
    local found
    rs-registry cluster wait-healthy --timeout 3m
    found=$(rs-registry get STORED | grep -o 'stored-[0-9]' | sort -u | xargs)
    [ "$found" = "$*" ] || fail "expected the instances \"$*\", but found \"$found\""
}

# install_release [HELM_OPTION...]: leaves the instance stored-1.
install_release() {
    eval "$(block kubernetes.md Install 1)" '"$@"' >/dev/null
    await_rollout
    follow_notes "Save the generated credentials"
    connect
    eventually register stored-1
}

# under_heartbeats COMMAND...: no heartbeat may fail, with the pods' URLs or with the Service's.
under_heartbeats() {
    local clients=() client
    python3 "$heartbeats" pods "${pod_urls[@]}" &
    clients+=($!)
    # The Service routes to a machine without power until Kubernetes notices.
    if [ "$1" != cut_power ]; then
        python3 "$heartbeats" service https://$name.default:8761 &
        clients+=($!)
    fi
    eventually rs-registry get HEARTBEATS pods
    "$@"
    assert_instances stored-1
    kill "${clients[@]}"
    for client in "${clients[@]}"; do
        wait "$client"
    done
}

machine_of() {
    kubectl get pod "$name-$1" -o 'jsonpath={.spec.nodeName}' | tr -dc 0-9
}

# volume_path CLAIM
volume_path() {
    kubectl get pv "$(kubectl get pvc "$1" -o 'jsonpath={.spec.volumeName}')" -o 'jsonpath={.spec.local.path}'
}

evict() {
    kubectl create --raw "/api/v1/namespaces/default/pods/$name-$1/eviction" -f - <<END
{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "$name-$1"}}
END
}

# has_restarted POD
has_restarted() {
    [ "$(kubectl get pod "$name-$1" -o 'jsonpath={.status.containerStatuses[0].restartCount}')" -gt 0 ]
}

# readiness_mentions POD TEXT
readiness_mentions() {
    curl -sS --max-time 10 --cacert ca.pem --user "admin:$(cat admin.password)" "${pod_urls[$1 - 1]}/readyz" | tee /dev/stderr |
        grep -F "$2"
}

generated_secrets() {
    kubectl get secret $name-auto-{ca,passwords,tls,users} -o 'jsonpath={.items[*].data}'
}

remove_release() {
    helm uninstall registry --ignore-not-found --no-hooks
    kubectl delete statefulset,cronjob,service,networkpolicy,pdb,serviceaccount,role,rolebinding -l app.kubernetes.io/instance=registry
    kubectl delete deployment,job,secret,persistentvolumeclaim --all --wait=false
    kubectl delete pod --all --grace-period 1 --wait=false
    kubectl uncordon machine{1,2,3}
    eventually is_namespace_empty
}

is_namespace_empty() {
    [ -z "$(kubectl get pod,persistentvolumeclaim -o name)" ]
}
