#!/usr/bin/env bash
# Runs the procedures of the manual's Kubernetes pages and of the chart's notes as printed. Start it with run.sh.
#
# Usage: scenarios.sh [SCENARIO...]
# shellcheck disable=SC2317,SC2329 # Scenarios are called by name.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
root=$(realpath "$here/../../../..")
# shellcheck source=tests/harness/manual.sh
. "$root/tests/harness/manual.sh"
# shellcheck source=tests/deploy/containers/kubernetes/sandbox.sh
. "$here/sandbox.sh"
# shellcheck source=tests/deploy/containers/kubernetes/release.sh
. "$here/release.sh"
all_scenarios=(one_command credentials_last disruptions invalid_setting upgrade_with_own_secrets backup_and_restore
    two_lost_volumes scaling password_change ca_rotation upgrade_from_previous_release rendered_twice missing_image
    reinstall one_usable_machine one_machine)

one_command() {
    follow Install 1 | tee output.txt
    # The manual shows the notes up to the CLI's variables, and then an ellipsis.
    diff <(block kubernetes.md Install 1 text | head -n -2) <(sed -n '/^NOTES:/,/RS_REGISTRY_PASSWORD_FILE/p' output.txt) ||
        fail "the manual shows other notes"
    follow_notes "Wait for it"
    grep -xF "push $(kubectl get pod $name-1 -o 'jsonpath={.spec.containers[0].image}')" docker.log
    assert_machine_count 3
    follow_notes "Save the generated credentials"
    follow_notes "Open the dashboard" &
    follow_notes "Connect the CLI"
    eventually rs-registry cluster wait-healthy
    curl -fsS --cacert ca.pem --user "admin:$(cat admin.password)" --output dashboard.html https://localhost:8761/
    grep -qi '<html' dashboard.html
    assert_fails 401 curl -fsS --cacert ca.pem https://localhost:8761/eureka/apps

    connect
    follow Probes 1 >/dev/null
    await_rollout
    follow_notes "For a Spring application"
    start_spring_pod
    eventually rs-registry get ORDERS orders-1
    eventually has_probed_an_instance
}

start_spring_pod() {
    kubectl label namespace default pod-security.kubernetes.io/enforce-
    # Only the test client needs these.
    local patch='{"spec": {"containers": [{"name": "app", "stdin": true,
        "env": [{"name": "IP_ADDRESS", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}]}]}}'
    kubectl patch --local -f - --patch "$patch" -o json <<END | kubectl create -f -
apiVersion: v1
kind: Pod
metadata: {name: orders}
spec:
$(noted "Then add this to its pod spec" | sed 's|YOUR_IMAGE|images.example/orders:1|')
END
}

has_probed_an_instance() {
    curl -fsS --cacert ca.pem --user "admin:$(cat admin.password)" "${pod_urls[0]}/metrics" |
        grep -x 'rs_registry_probe_instances_with_baseline 1'
}

credentials_last() {
    local before
    install_release
    before=$(generated_secrets)
    assert_fails no kubectl auth can-i get secret/other --as system:serviceaccount:default:$name-renew
    upgrade --set service.publishNotReadyAddresses=true
    helm rollback registry
    helm uninstall registry --wait
    eventually is_absent pod/$name-{1,2,3}

    # As a GitOps tool does, which cannot look anything up.
    helm template registry deploy/helm/rs-registry --set image.repository=images.example/rs-registry --skip-tests >rendered.yaml
    kubectl apply -f rendered.yaml
    kubectl wait --for condition=complete job --all --timeout 3m
    assert_instances stored-1
    kubectl delete -f rendered.yaml
    eventually is_absent pod/$name-{1,2,3}

    follow Install 1 >/dev/null
    assert_instances stored-1
    [ "$(generated_secrets)" = "$before" ] || fail "a generated Secret has changed"
    under_heartbeats renew_certificate
}

is_absent() {
    [ -z "$(kubectl get "$@" --ignore-not-found -o name)" ]
}

renew_certificate() {
    local key
    for key in tls.crt tls.key ca.key; do
        kubectl get secret "$name-auto-${key%.*}" -o "jsonpath={.data.${key/./\\.}}" | base64 -d >"$key"
    done
    openssl x509 -x509toreq -in tls.crt -key tls.key -copy_extensions copy |
        openssl x509 -req -copy_extensions copy -CA ca.pem -CAkey ca.key -days 100 -out aged.crt
    kubectl patch secret $name-auto-tls --patch "{\"data\": {\"tls.crt\": \"$(base64 -w0 aged.crt)\"}}"
    eventually served_certificates_are expiring
    follow "Generated Secrets" 1
    eventually served_certificates_are valid
}

# served_certificates_are expiring|valid: in 200 days.
served_certificates_are() {
    local url state
    for url in "${pod_urls[@]}"; do
        openssl s_client -connect "${url#https://}" -CAfile ca.pem -verify_return_error </dev/null >served.txt || return
        state=expiring
        ! openssl x509 -in served.txt -noout -checkend $((200 * 86400)) || state=valid
        [ $state = "$1" ] || return
    done
}

disruptions() {
    install_release
    under_heartbeats evict_one_at_a_time
    under_heartbeats lose_volume
    under_heartbeats replace_node
    under_heartbeats cut_power
}

evict_one_at_a_time() {
    evict 1
    assert_fails "disruption budget" evict 2
    await_new_pod 1
}

# await_new_pod NUMBER: after a deletion.
await_new_pod() {
    eventually is_not_terminating "$1"
    await_rollout
}

is_not_terminating() {
    local deleted_at
    deleted_at=$(kubectl get pod "$name-$1" -o 'jsonpath={.metadata.deletionTimestamp}') && [ -z "$deleted_at" ]
}

lose_volume() {
    kubectl delete pvc/data-$name-3 pod/$name-3
    await_new_pod 3
}

replace_node() {
    follow "In Kubernetes" 1 membership.md >/dev/null
    await_new_pod 2
    rs-registry cluster wait-healthy --member 102 --timeout 3m
}

cut_power() {
    local machine
    machine=$(machine_of 1)
    "$here/machine.sh" power-off "$machine"
    sleep 10
    "$here/machine.sh" power-on "$machine"
    eventually has_restarted 1
}

invalid_setting() {
    install_release
    assert_fails max_conections upgrade --set settings.max_conections=20000
    assert_fails election_timeout_m upgrade --set settings.election_timeout_min_ms=5000
    [ "$(kubectl get statefulset $name -o 'jsonpath={.metadata.generation}')" = 1 ] || fail "the pods were changed"

    # Without the check, only the first pod to be replaced fails.
    upgrade --no-hooks --set settings.election_timeout_min_ms=5000
    eventually has_restarted 3
    "$here/machine.sh" exec "$(machine_of 1)" pkill -KILL --full '^/rs-registry serve'
    eventually has_restarted 1
    eventually register stored-2

    eval "$(block kubernetes-operations.md "Undo a failed upgrade" 1 | sed s/REVISION/1/)"
    assert_instances stored-1 stored-2
}

upgrade_with_own_secrets() {
    local previous_format
    use_chart "$PREVIOUS_RELEASE"
    follow "Use your own Secrets" 1 >/dev/null
    cp deploy/secrets/{ca.pem,admin.password,apps.password} .
    connect
    await_rollout
    eventually register stored-1
    previous_format=$(cluster_field format)
    use_chart current

    assert_fails --reuse-values helm upgrade registry deploy/helm/rs-registry --set image.repository=images.example/rs-registry
    under_heartbeats follow Upgrade 1
    kubectl exec $name-1 -- /rs-registry -V | grep -xF "$(rs-registry -V)"
    helm test registry --logs
    assert_fails "generates no Secrets" follow "Change the passwords" 1
    is_absent secret/$name-auto-{ca,users} || fail "Secrets were generated although all are named"
    if [ "$(cluster_field newest_format)" -gt "$previous_format" ]; then
        under_heartbeats undo_impossible_rollback
    else
        under_heartbeats roll_back
    fi
}

# cluster_field NAME: prints a field of /api/cluster.
cluster_field() {
    curl -fsS --cacert ca.pem --user "admin:$(cat admin.password)" "${pod_urls[0]}/api/cluster" | jq -e ".$1"
}

# Without max_format, the cluster has raised its storage format, so the previous release must not start.
undo_impossible_rollback() {
    helm rollback registry
    eventually has_restarted 3
    eventually log_mentions 3 "its data uses storage format"
    eval "$(block kubernetes-operations.md "Undo a failed upgrade" 1 | sed s/REVISION/2/)"
}

# log_mentions POD TEXT
log_mentions() {
    kubectl logs "$name-$1" | grep -F "$2"
}

upgrade_with_max_format() {
    local format
    format=$(cluster_field format)
    eval "$(block kubernetes-operations.md Upgrade 1 | sed "s/--reuse-values/& --set settings.max_format=$format/")"
}

roll_back() {
    helm rollback registry
    await_rollout
}

upgrade_from_previous_release() {
    local before
    use_chart "$PREVIOUS_RELEASE"
    install_release --set commonLabels.team=platform
    before=$(generated_secrets)
    use_chart current
    under_heartbeats upgrade_with_max_format
    kubectl exec $name-1 -- /rs-registry -V | grep -xF "$(rs-registry -V)"
    helm test registry
    [ "$(generated_secrets)" = "$before" ] || fail "a generated Secret has changed"
    assert_secrets_are_labeled
    under_heartbeats follow "Change the passwords" 1
    under_heartbeats roll_back
}

assert_secrets_are_labeled() {
    [ "$(kubectl get secret -l team=platform -o name | grep -c -e -auto-)" = 4 ] || fail "a generated Secret lacks commonLabels"
}

enable_backups() {
    kubectl create -f - <<END
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: registry-backups}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
END
    follow "Back up" 1 >/dev/null
    kubectl wait --for condition=complete job/first-backup --timeout 3m
}

backup_and_restore() {
    local backups
    install_release
    enable_backups
    backups=$(volume_path registry-backups)
    check_retention "$backups"
    register stored-2

    follow Restore 1 >/dev/null
    kubectl rollout status deployment/$name-backups
    local file
    file=$(follow Restore 2 | grep '^rs-registry-2[0-9]\{7\}T.* 1 instance,' | cut -d: -f1)
    eval "$(block kubernetes-operations.md Restore 3 | sed "s/FILE/$file/")"
    assert_fails "kubectl exec -i" kubectl exec $name-1 -- /scripts/restore
    head -c -1 registry.backup | assert_fails restore.backup kubectl exec -i $name-1 -- /scripts/restore
    [ "$(kubectl exec $name-1 -- ls /data)" = node-1 ] || fail "a failed restore changed the volume"
    follow Restore 4
    follow Restore 5 >/dev/null
    assert_instances stored-1
}

# check_retention DIRECTORY: only this cluster's older backups are deleted.
check_retention() {
    local first files unrelated=(notes.txt rs-registry-2-20200101T000000Z.backup)
    first=$(ls "$1")
    (cd "$1" && touch --date '2 days ago' "${unrelated[@]}" .backup-killed)
    upgrade --set backup.keep=1
    kubectl create job second-backup --from=cronjob/$name-backup
    kubectl wait --for condition=complete job/second-backup --timeout 3m
    [ ! -e "$1/$first" ] || fail "the older backup was not deleted"
    (cd "$1" && ls "${unrelated[@]}")
    files=$(find "$1" -type f | wc -l)
    [ "$files" -eq 3 ] || fail "expected one backup and two other files, but found $files files"
}

two_lost_volumes() {
    local volume
    install_release
    # Pod 1 cannot start on any machine, as if its volume were slow to attach.
    volume=$(volume_path data-$name-1)
    mv "$volume" "$volume.detached"
    kubectl delete pod/$name-1
    kubectl delete pvc/data-$name-{2,3} pod/$name-{2,3} --wait=false
    eventually readiness_mentions 2 "waiting for node 1"
    eventually readiness_mentions 3 "waiting for node 1"
    assert_fails "" curl -fsS --max-time 5 --cacert ca.pem --user "apps:$(cat apps.password)" https://$name.default:8761/eureka/apps

    mv "$volume.detached" "$volume"
    eventually readiness_mentions 1 "rs-registry recover"
    rs-registry get STORED stored-1
    assert_fails "disruption budget" evict 1

    local step
    for step in 1 2 3 4; do
        follow "Recover from quorum loss" $step >/dev/null
    done
    assert_instances stored-1
    rs-registry cluster status --json | jq -e '.voters == [1, 102, 103]'
}

scaling() {
    assert_fails foundingReplicas=1 helm install registry deploy/helm/rs-registry --set replicas=1
    install_release --set replicas=1 --set foundingReplicas=1
    follow Scale 1 >/dev/null
    follow Scale 2
    assert_instances stored-1
    eventually has_three_voters_and_no_warning
}

has_three_voters_and_no_warning() {
    rs-registry cluster status --json | jq -e '.voters == [1, 2, 3]' && ! rs-registry cluster status 2>&1 | grep -i warning
}

password_change() {
    local user url
    install_release
    enable_backups
    scrape_with_prometheus
    assert_fails "out of order" follow "Change the passwords" 4
    kubectl patch secret $name-auto-passwords --patch '{"stringData": {"apps": "edited"}}'
    kubectl create job daily --from=cronjob/$name-renew
    assert_fails "the password of apps" upgrade
    kubectl wait --for condition=failed job/daily --timeout 3m
    kubectl logs job/daily | grep "the password of apps"
    mkdir old
    cp {admin,apps}.password old/
    follow_notes "For a Spring application"

    under_heartbeats add_passwords
    follow "Change the passwords" 2
    assert_fails apps follow "Change the passwords" 3
    under_heartbeats remove_old_passwords
    for url in "${pod_urls[@]}"; do
        for user in admin apps; do
            curl -fsS --cacert ca.pem --user "$user:$(cat $user.password)" --output /dev/null "$url/eureka/apps"
            assert_fails 401 curl -fsS --cacert ca.pem --user "$user:$(cat old/$user.password)" "$url/eureka/apps"
        done
    done
    back_up after-change
    upgrade
    scrape_with_prometheus
}

add_passwords() {
    follow "Change the passwords" 1 | tee output.txt
    diff -w <(block kubernetes-secrets.md "Change the passwords" 1 text) output.txt
    assert_fails "out of order" follow "Change the passwords" 1
    back_up during-change
    follow_notes "Save the generated credentials"
}

remove_old_passwords() {
    eventually eval "$(block kubernetes-secrets.md "Change the passwords" 3 | sed s/10m/5s/)"
    follow "Change the passwords" 4
}

# back_up JOB: the first attempt must succeed.
back_up() {
    kubectl create job "$1" --from=cronjob/$name-backup
    kubectl wait --for condition=complete "job/$1" --timeout 3m
    [ -z "$(kubectl get job "$1" -o 'jsonpath={.status.failed}')" ] || fail "the backup needed a retry"
}

scrape_with_prometheus() {
    local prometheus
    helm template registry deploy/helm/rs-registry --set serviceMonitor.enabled=true --show-only templates/servicemonitor.yaml |
        kubectl patch --local -f - --type merge --patch '{}' -o json | jq --slurp . >monitor.json
    kubectl get secret,endpointslice -o json | jq --slurpfile rendered monitor.json -f "$here/prometheus.jq" >scrape.json
    jq -r .ca scrape.json >scrape-ca.pem
    jq .config scrape.json >prometheus.yml
    "$tools/kubernetes/debian/usr/bin/prometheus" --config.file prometheus.yml --storage.tsdb.path "$(mktemp -d -p .)" \
        --web.listen-address 127.0.0.1:9090 --log.level warn &
    prometheus=$!
    eventually scrapes_three_nodes
    kill $prometheus
    wait $prometheus
}

scrapes_three_nodes() {
    curl -fsS http://127.0.0.1:9090/api/v1/targets | jq -e '.data.activeTargets | map(.health + .lastError) | debug == ["up", "up", "up"]'
}

ca_rotation() {
    install_release
    cp ca.pem old-ca.pem
    assert_fails "out of order" follow "Rotate the CA" 2
    under_heartbeats follow "Rotate the CA" 1
    follow_notes "Save the generated credentials"
    under_heartbeats finish_rotation
    [ "$(grep -c BEGIN ca.pem)" = 1 ] || fail "the old CA is still trusted"
    assert_fails certificate curl -fsS --cacert old-ca.pem "${pod_urls[0]}/readyz"
    helm test registry
}

finish_rotation() {
    follow "Rotate the CA" 2
    follow "Rotate the CA" 3
    follow_notes "Save the generated credentials"
    eventually has_three_voters_and_no_warning
    # Only new connections use the new certificates.
    evict 1
    await_new_pod 1
}

rendered_twice() {
    apply_rendered --set "image.tag=$(previous_version)"
    # There is no release from which to get the notes.
    eval "$(block kubernetes.md Install 1 text | awk -v RS= '/base64 -d/')"
    connect
    eventually register stored-1
    under_heartbeats apply_rendered --set podLabels.team=platform
    kubectl exec $name-1 -- /rs-registry -V | grep -xF "$(rs-registry -V)"
}

apply_rendered() {
    helm template registry deploy/helm/rs-registry --set image.repository=images.example/rs-registry "$@" | kubectl apply -f -
    kubectl wait --for condition=complete job --all --timeout 3m
    await_rollout
}

missing_image() {
    kubectl apply -f - <<<'{"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "mine"}, "imagePullSecrets": [{"name": "pull"}]}'
    assert_fails init helm upgrade --install registry deploy/helm/rs-registry --timeout 15s \
        --set image.repository=images.example/missing --set serviceAccount.name=mine
    follow Install 2 | grep 'Failed to pull image "images.example/missing'
    [ "$(kubectl get pod -o 'jsonpath={.items[*].spec.imagePullSecrets[*].name}')" = pull ] || fail "the Job lacks the pull secret"
    install_release --set serviceAccount.name=mine --set commonLabels.team=platform
    assert_secrets_are_labeled
    helm test registry
    follow Uninstall 1
    eventually has_no_release_objects
}

has_no_release_objects() {
    local objects
    objects=$(kubectl get all,pvc,secret,configmap,serviceaccount,role,rolebinding,networkpolicy,pdb -o name) && ! grep registry <<<"$objects"
}

reinstall() {
    install_release --set replicas=1 --set foundingReplicas=1
    helm test registry
    helm uninstall registry --wait
    eventually is_absent pod/$name-1
    sed -i 's/"2m"/"10s"/' deploy/helm/rs-registry/templates/test.yaml
    follow Install 1 >/dev/null
    eventually register stored-2
    assert_fails "node 2 is not a member" helm test registry --logs

    follow Uninstall 1
    eventually has_no_release_objects
    install_release --set listenHost=::
    assert_instances stored-1
    helm test registry
}

assert_machine_count() {
    local count
    count=$(kubectl get pod $name-{1,2,3} -o json | jq '[.items[].spec.nodeName | values] | unique | length')
    [ "$count" = "$1" ] || fail "expected pods on $1 machines, but found $count"
}

one_usable_machine() {
    kubectl cordon machine{2,3}
    follow Install 1 >/dev/null
    eventually has_two_unschedulable_pods
    local started=$SECONDS
    follow Machines 1 >/dev/null
    [ $((SECONDS - started)) -lt 150 ] || fail "the pods waited for the scheduler's periodic retry"
    helm test registry
}

has_two_unschedulable_pods() {
    kubectl get pod -o json | jq -e '[.items[].status.conditions[] | select(.reason == "Unschedulable")] | length == 2'
}

one_machine() {
    trap restore_machines EXIT
    "$here/machine.sh" power-off 2
    "$here/machine.sh" power-off 3
    kubectl delete node machine{2,3}
    follow Install 3 >/dev/null
    follow_notes "Wait for it"
    assert_machine_count 1
}

restore_machines() {
    "$here/machine.sh" power-on 2
    "$here/machine.sh" power-on 3
    eventually kubectl wait --for condition=Ready node/machine{2,3}
}

print_diagnostics() {
    local pod
    kubectl get pod,pvc -o wide
    kubectl events | tail -n 20
    for pod in $(kubectl get pod -o name); do
        echo "--- $pod"
        kubectl logs --all-containers --tail 20 "$pod" || true
    done
}

[ -e /run/rs-registry-cluster ] || fail "the scenarios delete everything in the cluster; use run.sh"
[ $# -gt 0 ] || set -- "${all_scenarios[@]}"
for scenario in "$@"; do
    [[ " ${all_scenarios[*]} " == *" $scenario "* ]] || fail "unknown scenario \"$scenario\"; choose from: ${all_scenarios[*]}"
done

failed=0
for scenario in "$@"; do
    work=$CONTAINERS_DIR/$scenario
    started=$SECONDS
    rm -rf "$work"
    mkdir -p "$work"
    git -C "$root" ls-files -z --cached --others --exclude-standard deploy | (cd "$root" && xargs -0 cp --parents -t "$work")
    kubectl label --overwrite namespace default pod-security.kubernetes.io/enforce=restricted >/dev/null
    # A job, because bash ignores `set -e` in a command whose status is tested. Its process group includes its clients.
    set -m
    (cd "$work" && "$scenario") >"$work.log" 2>&1 </dev/null &
    job=$!
    set +m
    if wait $job; then
        echo "$scenario: ok ($((SECONDS - started)) s)"
        grep 'heartbeats failed' "$work.log" || true
    else
        print_diagnostics
        cat "$work.log"
        echo "$scenario: FAILED"
        failed=$((failed + 1))
    fi
    kill -- -$job 2>/dev/null || true
    remove_release >/dev/null
done
echo "kubernetes: $(($# - failed)) passed, $failed failed"
[ "$failed" -eq 0 ]
