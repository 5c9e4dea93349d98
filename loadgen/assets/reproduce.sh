# Starts the processes of this point, measures, and stops them. Their data and logs are kept.
logs=$(mktemp -d) || exit
echo "logs: $logs"
etcd= brokers=
trap 'for ids in "$brokers" "$etcd"; do [ -z "$ids" ] || { kill $ids; wait $ids; }; done 2>/dev/null' EXIT
listens() { (exec 3<>"/dev/tcp/${1%:*}/${1##*:}") 2>/dev/null; }
# A broker is ready once it answers an ApiVersions request.
answers() { (exec 3<>"/dev/tcp/${1%:*}/${1##*:}" && printf '\0\0\0\12\0\22\0\0\0\0\0\1\0\0' >&3 && read -r -n 1 -t 5 <&3) 2>/dev/null; }
unused() { for at; do ! listens "$at" || { echo "$at is in use: replace that port in these commands" >&2; exit 1; }; done; }
await() {
  local end=$((SECONDS + 60))
  until "$@"; do
    for id in $etcd $brokers; do kill -0 "$id" 2>/dev/null || end=0; done
    [ $SECONDS -lt $end ] || { echo "$2 did not become ready: see the logs in $logs" >&2; exit 1; }
    sleep 0.1
  done
}
