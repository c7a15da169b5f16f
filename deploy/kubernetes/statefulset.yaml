apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: enroute
spec:
  serviceName: brokers
  replicas: 3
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
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: enroute}
      # Each new pod signs invitations that last a year. Only these two containers can read the network key.
      initContainers:
        - name: invite-broker
          image: localhost/enroute
          imagePullPolicy: IfNotPresent
          args: [invite, --network-key, /run/network, --data-dir, /data, --output, /run/enroute/broker.invitation]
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
            - {name: data, mountPath: /data}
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
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: ENROUTE_RUN_ANNOUNCE, value: "$(POD_NAME).brokers.$(POD_NAMESPACE).svc:7440"}
            # A broker skips its own address. Further replicas join through these three.
            - {name: ENROUTE_RUN_PEERS, value: "enroute-0.brokers:7440,enroute-1.brokers:7440,enroute-2.brokers:7440"}
            - {name: ENROUTE_RUN_INVITATION_FILE, value: /run/enroute/broker.invitation}
            - {name: ENROUTE_RUN_REQUIRE_CLIENT_INVITATION, value: "true"}
            - {name: ENROUTE_RUN_GATEWAY_HTTP, value: "0.0.0.0:7480"}
            - {name: ENROUTE_RUN_TOKEN_FILE, value: /run/token/token}
            # Keep this below the size of the volume.
            - {name: ENROUTE_RUN_RETENTION_SIZE, value: 8GiB}
            - name: ENROUTE_RUN_MEMORY_LIMIT
              valueFrom: {resourceFieldRef: {resource: limits.memory}}
            - {name: ENROUTE_IDENTITY, value: /run/enroute/client}
            - {name: ENROUTE_INVITATION_FILE, value: /run/enroute/client.invitation}
          ports:
            - {name: enroute, containerPort: 7440}
            - {name: http, containerPort: 7480}
          # A broker reads the end of its log before it serves HTTP, which can take minutes on a slow disk.
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 1Gi}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: invitations, mountPath: /run/enroute, readOnly: true}
            - {name: token, mountPath: /run/token, readOnly: true}
      volumes:
        - name: invitations
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
        - name: network-key
          secret:
            secretName: enroute
            defaultMode: 0440
            items: [{key: network-key, path: identity.key}]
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
          requests: {storage: 10Gi}
