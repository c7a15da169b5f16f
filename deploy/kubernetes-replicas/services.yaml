# The broker, for all clients. A follower proxies their connections to the leader.
apiVersion: v1
kind: Service
metadata:
  name: enroute
spec:
  selector: {app.kubernetes.io/name: enroute}
  ports:
    - {name: enroute, port: 7440, targetPort: enroute}
    - {name: http, port: 7480, targetPort: http}
---
# One name for each replica, such as enroute-0.replicas, for the other replicas and for Prometheus.
apiVersion: v1
kind: Service
metadata:
  name: replicas
spec:
  clusterIP: None
  # A replica becomes ready after an election, so the replicas must resolve each other before that.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: enroute}
  ports:
    - {name: enroute, port: 7440, targetPort: enroute}
    - {name: replication, port: 7441, targetPort: replication}
    - {name: probes, port: 7442, targetPort: probes}
