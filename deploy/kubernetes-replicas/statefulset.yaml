apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: enroute
spec:
  serviceName: replicas
  # The set's file names exactly these three pods, so do not scale this.
  replicas: 3
  # No replica is ready before all have started.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: enroute}
  template:
    metadata:
      labels: {app.kubernetes.io/name: enroute}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # A broker that is stopping sends the backlogs of its links for up to 30 s.
      terminationGracePeriodSeconds: 40
      securityContext:
        runAsNonRoot: true
        runAsUser: 7440
        runAsGroup: 7440
        fsGroup: 7440
        # Otherwise every start would make the broker's private key readable by its group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # Two replicas on one node would fail together, so the cluster needs three nodes.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: enroute}
      # Each new pod signs invitations that last a year. Only these two containers can read the network key.
      initContainers:
        - name: invite-broker
          image: localhost/enroute
          imagePullPolicy: IfNotPresent
          args:
            - invite
            - --network-key=/run/network
            - --replicas=/run/set/orders.set
            - --output=/run/enroute/broker.invitation
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 128Mi}
          volumeMounts:
            - {name: network-key, mountPath: /run/network, readOnly: true}
            - {name: invitations, mountPath: /run/enroute}
            - {name: set, mountPath: /run/set, readOnly: true}
        # The identity of commands that you run with `kubectl exec`.
        - name: invite-client
          image: localhost/enroute
          imagePullPolicy: IfNotPresent
          args:
            - invite
            - --network-key=/run/network
            - --role=client
            - --team=operators
            - --data-dir=/run/enroute/client
            - --output=/run/enroute/client.invitation
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 128Mi}
          volumeMounts:
            - {name: network-key, mountPath: /run/network, readOnly: true}
            - {name: invitations, mountPath: /run/enroute}
      containers:
        - name: broker
          image: localhost/enroute
          imagePullPolicy: IfNotPresent
          env:
            - {name: ENROUTE_RUN_REPLICAS, value: /run/set/orders.set}
            - {name: ENROUTE_RUN_REPLICA_HTTP, value: "0.0.0.0:7442"}
            - {name: ENROUTE_RUN_INVITATION_FILE, value: /run/enroute/broker.invitation}
            - {name: ENROUTE_RUN_REQUIRE_CLIENT_INVITATION, value: "true"}
            - {name: ENROUTE_RUN_GATEWAY_HTTP, value: "0.0.0.0:7480"}
            - {name: ENROUTE_RUN_TOKEN_FILE, value: /run/token/token}
            # The volume also needs room for the Raft log, and for a second copy of the log after damage.
            - {name: ENROUTE_RUN_RETENTION_SIZE, value: 4GiB}
            - name: ENROUTE_RUN_MEMORY_LIMIT
              valueFrom: {resourceFieldRef: {resource: limits.memory}}
            - {name: ENROUTE_IDENTITY, value: /run/enroute/client}
            - {name: ENROUTE_INVITATION_FILE, value: /run/enroute/client.invitation}
          ports:
            - {name: enroute, containerPort: 7440}
            - {name: replication, containerPort: 7441}
            - {name: probes, containerPort: 7442}
            - {name: http, containerPort: 7480}
          # A replica reads the end of its logs before it serves HTTP, which can take minutes on a slow disk.
          startupProbe:
            httpGet: {path: /healthz, port: probes}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /healthz, port: probes}
            timeoutSeconds: 5
            failureThreshold: 6
          # Ready means a voter that has caught up, so a rolling update never takes the majority away.
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
            periodSeconds: 2
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 2Gi}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: invitations, mountPath: /run/enroute, readOnly: true}
            - {name: set, mountPath: /run/set, readOnly: true}
            - {name: token, mountPath: /run/token, readOnly: true}
      volumes:
        - name: invitations
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
        - name: network-key
          secret:
            secretName: enroute
            defaultMode: 0440
            items: [{key: network-key, path: identity.key}]
        - name: set
          secret:
            secretName: enroute
            defaultMode: 0440
            items: [{key: orders.set, path: orders.set}]
        - name: token
          secret:
            secretName: enroute
            defaultMode: 0440
            items: [{key: token, path: token}]
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 16Gi}
