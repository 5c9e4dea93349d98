# Lets retention run, which must delete only the records of a new topic.
kept() { # TOPIC OVERRIDES...
  stop
  start "${@:2}" --override log.retention.check.interval.ms=50
  oldest() { kafka-get-offsets.sh --bootstrap-server localhost:9092 --time -2 --topic "$1"; }
  kafka-topics.sh --bootstrap-server localhost:9092 --create --topic expired
  write expired 1
  until [[ $(oldest expired) == expired:0:1 ]]; do sleep 0.1; done
  [[ $(oldest "$1") == "$1:0:0" ]]
}
kept audit --override log.dirs=inspect
