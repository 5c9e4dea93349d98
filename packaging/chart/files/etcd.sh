#!/bin/sh
# shellcheck shell=dash
# Starts an etcd member with the flags in $@. A member without data has two safe ways to start, and waits until one is open:
#   - The others have a quorum. It replaces its former self, whose votes and log it has forgotten.
#   - Every other member says that it has no data either. They found a new cluster.
set -u
trap 'exit 143' TERM
# A subdirectory, because a new volume may contain lost+found.
data=$VOLUME/data
peer_url=https://$POD_NAME.$SERVICE:2380
cluster='' others='' endpoints=''
for index in $(seq 0 $((MEMBERS - 1))); do
  member=$SERVICE-$index
  cluster=${cluster:+$cluster,}$member=https://$member.$SERVICE:2380
  [ "$member" != "$POD_NAME" ] || continue
  others="$others $member.$SERVICE"
  endpoints=${endpoints:+$endpoints,}https://$member.$SERVICE:2379
done
# The revision of a store to which nothing has ever been written.
empty='etcd_debugging_mvcc_current_revision 1'

# The option -T crashes the wget of Debian's BusyBox.
metrics_of() { timeout 2 wget -qO- "http://$1:2381/metrics" 2>/dev/null; }
control() { ETCDCTL_ENDPOINTS=$endpoints etcdctl --dial-timeout=2s --command-timeout=5s "$@"; }

others_are_empty() { for host in $others; do metrics_of "$host" | grep -qxF "$empty" || return 1; done; }
others_have_a_leader() {
  for host in $others; do ! metrics_of "$host" | grep -qx 'etcd_server_has_leader 1' || return 0; done
  return 1
}

# Each step may be repeated after a crash. etcd refuses a change of members that would endanger its quorum.
replace_member() {
  listed=$(control member list) || return 1
  former=$(echo "$listed" | awk -F ', ' -v url="$peer_url" '$4 == url { print $1 }')
  [ -z "$former" ] || control member remove "$former" || return 1
  added=$(control member add "$POD_NAME" --peer-urls="$peer_url") || return 1
  cluster=$(echo "$added" | sed -n 's/^ETCD_INITIAL_CLUSTER="\(.*\)"$/\1/p')
}

await_cluster() {
  echo "This member has no data. It waits until the other members have a quorum, or all of them are empty too."
  # Until etcd serves that port, this tells the others the same as an empty etcd would.
  mkdir -p "$VOLUME/waiting" && echo "$empty" >"$VOLUME/waiting/metrics" || exit 1
  httpd -f -p 2381 -h "$VOLUME/waiting" &
  until
    if others_have_a_leader; then state=existing && replace_member; else state=new && others_are_empty; fi
  do sleep 1; done
  kill $! && wait $! 2>/dev/null
  rm -r "$VOLUME/waiting"
}

# docs/kubernetes.md describes how to put a snapshot there. The former data is kept.
restore_snapshot() {
  until
    rm -rf "$VOLUME/restoring"
    etcdutl snapshot restore "$VOLUME/restore.db" --name="$POD_NAME" --data-dir="$VOLUME/restoring" --initial-cluster="$cluster" \
      --initial-advertise-peer-urls="$peer_url"
  do
    # The container keeps running, so that it can be given another file.
    echo "The snapshot $VOLUME/restore.db cannot be restored, and the data is unchanged. Replace that file, or remove it."
    sleep 5
    [ -e "$VOLUME/restore.db" ] || { rm -rf "$VOLUME/restoring"; return; }
  done
  [ ! -e "$data" ] || mv "$data" "$data.$(date +%s)" || exit 1
  mv "$VOLUME/restoring" "$data" && mv "$VOLUME/restore.db" "$VOLUME/restored.db" || exit 1
}

state=existing
[ ! -e "$VOLUME/restore.db" ] || restore_snapshot
[ -d "$data/member/wal" ] || await_cluster
exec etcd --name="$POD_NAME" --data-dir="$data" --advertise-client-urls="https://$POD_NAME.$SERVICE:2379" \
  --initial-advertise-peer-urls="$peer_url" --initial-cluster="$cluster" --initial-cluster-state="$state" "$@"
