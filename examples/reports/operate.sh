# Procedures for Kubernetes; see README.md. Load them in Bash with `. ./operate.sh`.

admin() {
  kubectl exec "$1" -- curl --fail --silent --show-error --unix-socket log/admin.sock -X "$2" "localhost/$3"
}

update_secrets() {
  kubectl create secret generic reports --dry-run=client --output=yaml --from-file=secrets/key \
    --from-file=secrets/server.crt --from-file=secrets/server.key --from-file=secrets/client.crt |
    kubectl replace -f -
  kubectl rollout restart statefulset reports
  kubectl rollout status statefulset reports --timeout=20m
}

# `kubectl exec` can lose the end of a large output and still succeed, so the pod checks the copy.
back_up() {
  admin reports-0 GET backup >backup.new &&
    kubectl exec -i reports-0 -- curl --fail --silent --show-error --unix-socket log/admin.sock \
      --data-binary @- localhost/check <backup.new | grep -x ok &&
    cp backup.new "backup.$(date +%F-%H%M%S)" && mv backup.new backup
}

retire() {
  admin $1 POST retire || admin reports-0 POST remove/$1  # A pod that is down cannot retire.
  for _ in {1..60}; do
    [ "$(admin reports-0 GET status | jq ".voters + .learners | index(\"$1\")")" = null ] && return
    sleep 1
  done
  echo "$1 is still a member" >&2; return 1
}

# With PAUSED, a pod runs no server. A pod that finds the file `restore` starts with --restore.
restore() {
  [ -s "$1" ] || { echo "'$1' is missing or empty" >&2; return 1; }
  pods=$(kubectl get pod -l app=reports -o name)
  kubectl set env statefulset reports PAUSED=yes
  kubectl delete pod -l app=reports --timeout=2m || return
  for pod in $pods; do
    deadline=$((SECONDS + 300))
    until kubectl exec -i $pod -- sh -c \
      'printenv PAUSED && { mv log "log.$(date +%s)"; cat >restore; }' <"$1"; do
      [ $SECONDS -lt $deadline ] || { echo "$pod does not start" >&2; return 1; }
      sleep 1
    done
  done
  kubectl set env statefulset reports PAUSED-
  kubectl delete pod -l app=reports --wait=false
  kubectl rollout status statefulset reports --timeout=20m || return
  for pod in $pods; do kubectl exec $pod -- rm restore; done
}
