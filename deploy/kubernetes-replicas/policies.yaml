# The broker stops without two ready replicas.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: enroute
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: enroute}
---
# Only pods in this namespace, and in namespaces with the label enroute-client=true, can connect.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: enroute
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: enroute}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {}
        - namespaceSelector:
            matchLabels: {enroute-client: "true"}
      ports: [{port: enroute}, {port: http}, {port: probes}]
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: enroute}
      ports: [{port: replication}]
