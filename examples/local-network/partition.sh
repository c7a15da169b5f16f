#!/bin/sh
# Readings from Tokyo must survive a partition, and reach Berlin in order.
set -eu
sensor() { python3 "$(dirname "$0")/sensor.py" "$NETSIM_TOKYO_HTTP" "$@"; }
office() { mosquitto_sub -L "$NETSIM_BERLIN_MQTT/readings" -i office -c -q 1 "$@"; }

office -E                                       # subscribe, with a persistent session
netsim do partition tokyo
sensor 20 21 22                                 # Tokyo's broker still accepts readings
test -z "$(office -W 1 2>/dev/null)"            # but none arrives

netsim do crash tokyo
netsim do restart tokyo
netsim do heal-all
test "$(office -C 3 -W 60 | xargs)" = "20 21 22"
echo "No reading was lost."
