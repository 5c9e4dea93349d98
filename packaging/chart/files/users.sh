#!/bin/sh
# shellcheck shell=dash
# Gives the cluster the SCRAM users of a Secret. It deletes none.

# These characters have a meaning in a properties file, a login module or the option of kafka-configs.sh.
check_users() {
  local file
  [ -n "${USERS_SECRET:-}" ] || return 0
  for file in /etc/users/*; do
    [ -f "$file" ] || die "The Secret $USERS_SECRET is missing or empty. Give it a key for each user, with the password as its value."
    case $(cat "$file") in
      '' | *[!A-Za-z0-9+/=_.@%:~^*!?#-]*)
        die "The password of ${file##*/} in the Secret $USERS_SECRET is empty or has an unsupported character." \
          "Use letters, digits and +/=_.@%:~^*!?#-" ;;
    esac
  done
}

# With a wrong subject the brokers start, and then refuse each other's requests.
check_subject() {
  local answer
  until answer=$(admin configs --describe --entity-type users 2>&1); do
    case $answer in
      *[Aa]uthoriz*) die "The servers' certificate is not a super user's. Set tls.subject to its subject. The cluster said: $answer" ;;
    esac
    say "Waiting until the brokers respond. $answer"
    sleep 2
  done
}

can_log_in() { # USER PASSWORD
  {
    trust
    printf '%s\n' security.protocol=SASL_SSL sasl.mechanism=SCRAM-SHA-512 \
      "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"$1\" password=\"$2\";"
  } >/tmp/user.properties
  /tools/thalweg topics --list --bootstrap-server "$(bootstrap 9093)" --command-config /tmp/user.properties >/dev/null 2>&1
}

set_users() {
  local file user password
  [ -n "${USERS_SECRET:-}" ] || return 0
  for file in /etc/users/*; do
    user=${file##*/} password=$(cat "$file")
    # Setting a password ends the user's sessions, even if it is the same.
    ! can_log_in "$user" "$password" || continue
    echo "SCRAM-SHA-512=[password=$password]" >/tmp/credential
    until admin configs --alter --entity-type users --entity-name "$user" --add-config-file /tmp/credential; do sleep 2; done
  done
}
