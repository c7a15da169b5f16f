#!/bin/sh
# In Tokyo, Ann can subscribe and Bob cannot, whatever happens to the network.
set -eu
subscribe() {                                   # prints the HTTP status, and ends after one event
    curl -sG -m 60 -o /dev/null -w '%{http_code}' -u "$1:$1-secret" "$NETSIM_TOKYO_HTTP/v1/events" \
        -d since=1h -d count=1 --data-urlencode "filter=kind = 'reading'"
}
check() {
    ann=$(subscribe ann)
    bob=$(subscribe bob)
    echo "$1: ann $ann, bob $bob"
    test "$ann $bob" = "200 403"
}

curl -fsS -o /dev/null -u bob:bob-secret "$NETSIM_TOKYO_HTTP/v1/events?durable" -d '{"kind":"reading"}'
check "at the start"
netsim do partition tokyo
check "in a partition"
netsim do restart tokyo
check "after a restart"
netsim do heal-all
check "after the repair"
