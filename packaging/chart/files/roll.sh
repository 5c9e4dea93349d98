#!/bin/sh
# shellcheck shell=dash
# Replaces the pods whose template is outdated: first etcd's, then the brokers'. Each step looks at all pods again, and stops at most one.

# Sets `pods` to a line "NAME current|outdated STATE" for each pod that the set should have. It fails rather than guess.
look() { # SET CONTAINER
  local found container="{.status.containerStatuses[?(@.name==\"$2\")]"
  found=$(kube get statefulset "$1" \
    -o 'jsonpath={.metadata.generation} {.status.observedGeneration} {.spec.replicas} {.status.updateRevision}') || return 1
  # shellcheck disable=SC2086
  set -- "$1" $found
  [ $# = 5 ] && [ "$2" = "$3" ] || return 1
  found=$(kube get pods -l "app.kubernetes.io/name=$1" -o "jsonpath={range .items[*]}{.metadata.name},\
{.metadata.labels.controller-revision-hash},{.metadata.deletionTimestamp},{.spec.nodeName},$container.state.running.startedAt},\
$container.started},{.status.conditions[?(@.type==\"Ready\")].status}{\"\\n\"}{end}") || return 1
  pods=$(echo "$found" | awk -F , -v set="$1" -v replicas="$4" -v revision="$5" '
    { state = $3 ? "terminating" : !$4 ? "unscheduled" : !$5 ? "down" : $6 != "true" ? "starting" : $7 != "True" ? "unready" : "ready"
      pods[$1] = ($2 == revision ? "current " : "outdated ") state }
    END { for (n = 0; n < replicas; n++) { name = set "-" n; print name, (name in pods) ? pods[name] : "current missing" } }')
}

# The names of the pods whose age and state match the pattern.
named() { echo "$pods" | awk -v pattern="^($1)\$" '($2 " " $3) ~ pattern { print $1 }'; }
not_ready() { echo "$pods" | awk '$3 != "ready" { print $1 }'; }
describe() { echo "$pods" | awk -v name="$1" '$1 == name { print $1 ", which is " $3 }'; }

# Sets `broken` to the outdated pods that an update may have to repair. While a current pod is not ready, the template may be the cause,
# and may be why the others are not.
note_broken() {
  broken=$(named 'outdated (unscheduled|down|starting|unready)')
  is_template_sound || broken=$(named 'outdated (unscheduled|down)')
}
is_template_sound() { [ "$(named 'current .*')" = "$(named 'current ready')" ]; }

# The outdated pods in these states that may get the template. One that has failed since the update began keeps its own, with which it
# restarts, until all pods that have the new one are ready.
repairable() { # STATES
  local pod
  for pod in $(named "outdated ($1)"); do
    if is_template_sound || echo "$broken" | grep -qx "$pod"; then echo "$pod"; fi
  done
}

replace() { # POD REASON
  say "Replacing $1: $2."
  kube delete pod "$1" --wait=false >/dev/null
}

# The scheduler keeps the zones even, also against a pod that can only return to its volume. That pod would stay Pending once the zones are
# uneven, as when nodes are added in a new one. So the other pods are not counted for a moment, unless a pod has yet to choose its zone.
unstrand() { # SET
  local pod selector="app.kubernetes.io/name=$1" is_stranded=''
  for pod in $(named '.* unscheduled'); do
    [ "$(kube get persistentvolumeclaim "data-$pod" -o 'jsonpath={.status.phase}')" = Bound ] || { is_stranded=''; break; }
    case $(kube get pod "$pod" -o 'jsonpath={.status.conditions[?(@.type=="PodScheduled")].message}') in
      *'topology spread constraints'*) is_stranded=yes ;;
    esac
  done
  if [ -n "$is_stranded" ]; then
    # shellcheck disable=SC2046
    kube label pods $(named '.* (terminating|down|starting|unready|ready)') --overwrite thalweg-uncounted=true >/dev/null || true
    sleep 5
  fi
  kube label pods -l "$selector,thalweg-uncounted" thalweg-uncounted- >/dev/null 2>&1
}

# As `look`, and lets the pods be scheduled.
tend() { look "$@" && unstrand "$1"; } # SET CONTAINER

etcd_serves() { timeout 5 wget -qO /dev/null "http://$(host_of "$1"):2381/readyz" 2>/dev/null; }

# Succeeds when nothing is left to do.
etcd_step() {
  local pod
  tend "$NAME-etcd" etcd || return 1
  [ -n "$(named 'outdated .*')$is_rolling" ] || return 0
  is_rolling=yes
  for pod in $(repairable 'unscheduled|down|starting|unready'); do
    etcd_serves "$pod" || { replace "$pod" "it does not serve"; return 1; }
  done
  for pod in $(not_ready); do say "Waiting for $(describe "$pod")."; return 1; done
  # A pod's readiness is some seconds old.
  for pod in $(named '.*'); do etcd_serves "$pod" || { say "Waiting for $pod, which does not serve."; return 1; }; done
  for pod in $(named 'outdated ready'); do
    say "Evicting $pod."
    # Unlike a deletion, an eviction is refused if a drain has just taken another member.
    echo "{\"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\", \"metadata\": {\"name\": \"$pod\"}}" |
      kube create --raw "/api/v1/namespaces/$NAMESPACE/pods/$pod/eviction" -f - >/dev/null
    return 1
  done
}

roll_etcd() {
  is_rolling=''
  until look "$NAME-etcd" etcd; do sleep 2; done
  note_broken
  until etcd_step; do sleep 2; done
}

# The pod's preStop hook asks under the same name, so it gets the permit that is taken here.
replace_if_allowed() { # POD...
  local pod answer reasons=''
  for pod; do
    if answer=$(admin may-stop "${pod##*-}" --caller "$pod" --keeps-etcd 2>&1); then
      replace "$pod" "the cluster allows it to stop"
      return 0
    fi
    reasons=${reasons:-$answer}
  done
  [ -z "$reasons" ] || say "Waiting until a broker may stop. $reasons"
  return 1
}

is_controller() { timeout 5 wget -qO- "http://$(host_of "$1"):9405/metrics" 2>/dev/null | grep -x 'thalweg_active_controller 1' >/dev/null; }

# Whether a pod had no node when this Job began, and its replicas are on other brokers. If no pod shows that the current template can
# run, only one such pod is tolerated.
is_restored() { # POD
  echo "$nodeless" | grep -qx "$1" && named '.* (unscheduled|terminating)' | grep -x "$1" >/dev/null || return 1
  [ -n "$(named 'current ready')" ] || [ "$(not_ready)" = "$1" ] || return 1
  brokers_in 'down .* 0' | grep -x "${1##*-}" >/dev/null
}

# A broker that does not come back holds the update, because the new template may be the cause. One that had lost its node before
# does not, and the cluster decides whether it can do without a second one.
brokers_are_back() {
  local pod
  for pod in $(not_ready); do
    echo "$absent" | grep -qx "$pod" && named '.* (unscheduled|terminating)' | grep -x "$pod" >/dev/null && continue
    is_restored "$pod" && continue
    say "Waiting for $(describe "$pod")."
    return 1
  done
}

broker_step() {
  local pod next=''
  tend "$NAME" broker || return 1
  # The update may be what these need.
  for pod in $(repairable 'unscheduled|down'); do replace "$pod" "it does not run"; return 1; done
  # shellcheck disable=SC2046
  ! replace_if_allowed $(repairable unready) || return 1
  for pod in $(named 'outdated starting'); do
    say "Waiting for $pod, which may be recovering its logs. If it needs the update in order to start, delete it."
    return 1
  done
  [ -n "$(named 'outdated (ready|unready|down)')" ] || return 0
  brokers_are_back || return 1
  # These have lost their nodes, as after a drain, and not because of this template.
  for pod in $(not_ready); do
    ! brokers_in 'down.*' | grep -x "${pod##*-}" >/dev/null || admin may-stop "${pod##*-}" --cancel >/dev/null || true
  done
  # The controller goes last, so that it fails over only once.
  for pod in $(named 'outdated ready'); do is_controller "$pod" || next="$next $pod"; done
  # shellcheck disable=SC2046,SC2086
  replace_if_allowed ${next:-$(named 'outdated ready')}
  return 1
}

roll_brokers() {
  until look "$NAME" broker; do sleep 2; done
  # A current pod without a node does not count, because its template may be what no node can run.
  absent=$(named 'outdated (unscheduled|terminating|unready)')
  note_broken
  nodeless=$(named '.* (unscheduled|terminating)')
  until broker_step; do sleep 2; done
}

await_pods() {
  until look "$NAME-etcd" etcd && [ -z "$(named '.* (down|starting|unready)')" ]; do say "Waiting for etcd's members."; sleep 2; done
  until tend "$NAME" broker && brokers_are_back; do sleep 2; done
  for pod in $(not_ready); do say "The update has not waited for $(describe "$pod"). It will start with the new template."; done
  say "All running pods have the current template."
}
