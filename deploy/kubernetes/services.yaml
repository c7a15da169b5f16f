# Any ready broker, for publishers and plain subscribers.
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
# One name for each broker, such as enroute-0.brokers, for the other brokers and for durable consumers.
apiVersion: v1
kind: Service
metadata:
  name: brokers
spec:
  clusterIP: None
  # A broker becomes ready after it has joined the others, so they must resolve each other before that.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: enroute}
  ports:
    - {name: enroute, port: 7440, targetPort: enroute}
    - {name: http, port: 7480, targetPort: http}
