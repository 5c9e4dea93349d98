# After all these moves, retention still keeps the records.
start --override log.dirs=disk1/before-upgrade,disk2/data
kept orders --override log.dirs=disk1/before-upgrade,disk2/data
stop
