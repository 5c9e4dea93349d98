#!/bin/bash
# Keeps the broker serving until the cluster lets it stop, for at most $1 seconds. The disruption budget alone is not enough:
# a deletion ignores it, and a broker that has just failed or fallen behind still counts as ready.
url=http://localhost:9405
while [ $SECONDS -lt "$1" ]; do
  # A broker that is starting, or was emptied, serves no partition. It must not take the stop permit from one that does.
  metrics=$(wget -qO- $url/metrics) && ! grep -q '^thalweg_partitions [1-9]\|^thalweg_shard_stuck.* 1$' <<<"$metrics" && exit 0
  # etcd has its own budget, and a drain may have taken a member that returns only when it ends.
  wget -qO- --post-data= "$url/may-stop?caller=$POD_NAME&keeps-etcd" && exit 0
  sleep 2
done
echo "The cluster has not allowed this broker to stop within $1 s." >&2
exit 1
