# One encrypted agent on each node of a Kubernetes cluster. Build the image with scripts/image, and make it available to
# the nodes. Then run these commands in this folder. The first one creates the key of the cluster.
#
#   head -c 32 /dev/urandom | base64 | kubectl create secret generic serf --from-file=key=/dev/stdin
#   kubectl apply -f kubernetes.yaml
#   kubectl rollout status daemonset/serf
#   kubectl exec daemonset/serf -- serf members
#
# `serf help containers` has more.
apiVersion: v1
kind: ConfigMap
metadata:
  name: serf
data:
  # The seed `serf` is the service below. With rejoin_after_leave, the other members would miss a node that the cluster
  # has removed.
  agent.json: |
    {
      "retry_join": ["serf"],
      "encrypt_key_file": "/run/serf/key",
      "rpc_users": [],
      "snapshot_path": "/var/lib/serf/snapshot",
      "tags_file": "/var/lib/serf/tags.json",
      "leave_on_terminate": true,
      "event_handlers": ["query:uptime=uptime"]
    }
---
apiVersion: v1
kind: Service
metadata:
  name: serf
spec:
  # The name of a headless service resolves to the addresses of its pods.
  clusterIP: None
  # An agent becomes ready only after it has looked up this name. Without this setting, a new cluster would wait for
  # itself.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: serf
  ports:
    - {name: gossip-tcp, port: 7946, protocol: TCP}
    - {name: gossip-udp, port: 7946, protocol: UDP}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: serf
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: serf
  # An update replaces one agent at a time and waits until it is ready, so that an election keeps its majority.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 1
  template:
    metadata:
      labels:
        app.kubernetes.io/name: serf
    spec:
      automountServiceAccountToken: false
      # Nodes with taints, such as those of the control plane, get an agent too.
      tolerations:
        - operator: Exists
      nodeSelector:
        kubernetes.io/os: linux
      securityContext:
        runAsNonRoot: true
        # Not 65534: in a user namespace, that id stands for every unknown user, so `rpc_users` refuses it.
        runAsUser: 7946
        runAsGroup: 7946
        fsGroup: 7946
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: serf
          image: serf:busybox
          imagePullPolicy: IfNotPresent
          args:
            - -config-file=/etc/serf/agent.json
            - -node=$(NODE_NAME)
            - -bind=$(POD_IP)
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
          ports:
            - {name: gossip-tcp, containerPort: 7946, protocol: TCP}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
          # Probes over HTTP would need a port at which every pod can read the members.
          readinessProbe:
            exec: {command: [/bin/serf-ctl, ready]}
            periodSeconds: 10
            timeoutSeconds: 5
          # Not `ready`, which fails while the node is cut off. A restart of the agent would not repair that.
          livenessProbe:
            exec: {command: [/bin/serf-ctl, info]}
            periodSeconds: 60
            timeoutSeconds: 5
          resources:
            requests: {cpu: 10m, memory: 16Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: config, mountPath: /etc/serf, readOnly: true}
            - {name: key, mountPath: /run/serf, readOnly: true}
            - {name: state, mountPath: /var/lib/serf}
      volumes:
        - name: config
          configMap: {name: serf}
        - name: key
          secret: {secretName: serf, defaultMode: 0440}
        - name: state
          emptyDir: {}
