#!/bin/sh
# shellcheck shell=dash
# Takes brokers out of the cluster.

# Succeeds once these brokers are empty and unregistered, also if they have never been members.
decommission() { # ID...
  local id
  admin decommission "$@" --execute 2>&1 | tee /tmp/decommission && return 0
  grep -q 'nothing to decommission' /tmp/decommission || return 1
  [ $# = 1 ] || for id; do decommission "$id" || return 1; done
}

# Ordinals say nothing about zones. With uneven zones, partitions span fewer of them, and a pod of the fullest cannot be scheduled again.
check_zones() { # RUNNING
  local rows uneven
  until rows=$(broker_rows) && [ -n "$rows" ]; do say "Waiting for the controller, which knows the brokers' zones."; sleep 2; done
  uneven=$(echo "$rows" | awk -v replicas="$REPLICAS" '
    $2 != "-" { count[$2] += ($1 < replicas) }
    END { least = replicas
          for (zone in count) { text = text " " zone "=" count[zone]; if (count[zone] < least) least = count[zone]; if (count[zone] > most) most = count[zone] }
          if (most - least > 1) print text }')
  [ -z "$uneven" ] || die "The brokers that would remain are spread unevenly over the zones:$uneven. Keep replicas=$1, or first move one \
of them out of the fullest zone: cordon that zone's nodes, and replace the pod's volume as in \"Lost volumes\" of docs/kubernetes.md."
}

# Runs before the StatefulSet changes, so a failure leaves it as it is.
empty_leaving_brokers() {
  local running
  running=$(kube get statefulset "$NAME" --ignore-not-found -o 'jsonpath={.spec.replicas}')
  [ "${running:-0}" -gt "$REPLICAS" ] || return 0
  check_zones "$running"
  say "Moving all replicas off the brokers from $REPLICAS on."
  # shellcheck disable=SC2046
  decommission $(seq "$REPLICAS" $((running - 1))) ||
    die "The brokers could not be emptied, so their pods stay. Remove the cause above, and repeat the upgrade, or keep replicas=$running. \
For an option such as --shrink, first run thalweg decommission yourself. After a refused rollback, first run: helm rollback $NAME REVISION, \
with the revision that helm history lists as deployed."
}

# Undoes a scale-down that was given up, which takes the highest ordinals. Any other decommission is the operator's.
# An unregistered broker is a member again after a restart.
keep_remaining_brokers() {
  local id=$((REPLICAS - 1))
  while brokers_in '(leaving|unregistered) .*' | grep -x $id >/dev/null; do
    if brokers_in 'leaving .*' | grep -x $id >/dev/null; then
      say "Broker $id stays, so its decommission is cancelled."
      admin decommission $id --cancel || true
    else
      replace "$NAME-$id" "it stays, and has to be a member again"
    fi
    id=$((id - 1))
  done
}

# An emptied broker that restarts before its pod is deleted is a member again. Its claim, which is kept, shows that it has existed.
retire_former_brokers() {
  local claims id
  claims=$(kube get persistentvolumeclaims -l "app.kubernetes.io/name=$NAME" -o name)
  for id in $(echo "$claims" | sed -n "s|.*/data-$NAME-\([0-9]*\)\$|\1|p"); do
    [ "$id" -ge "$REPLICAS" ] || continue
    # A pod on a lost node is never gone.
    for _ in $(seq 60); do
      [ -n "$(kube get pod "$NAME-$id" --ignore-not-found -o name)" ] || break
      sleep 2
    done
    decommission "$id" >/dev/null || die "Broker $id has no pod, and could not be retired: $(cat /tmp/decommission)"
    say "Broker $id is retired. You can delete its claim data-$NAME-$id."
  done
}

# When all brokers stop, each would wait for the others until the end of its grace period.
stop_all_brokers() {
  kube delete statefulset "$NAME" --cascade=orphan --ignore-not-found --wait=false
  while [ -n "$(kube get statefulset "$NAME" --ignore-not-found -o name)" ]; do sleep 1; done
  # After a refused scale-down, there are more pods than REPLICAS.
  kube delete pods -l "app.kubernetes.io/name=$NAME" --grace-period=10 --ignore-not-found --wait=false
}
