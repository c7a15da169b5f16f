"""Publishes each argument as a reading with QoS 1. It knows only the URL of its broker, and nothing of netsim."""

import sys
import urllib.request

url, *readings = sys.argv[1:]
for reading in readings:
    urllib.request.urlopen(f"{url}/v1/topics/readings?qos=1", reading.encode(), timeout=30).close()
