# Three agents that discover each other through their pods' DNS names:
#   gossip keygen keys
#   kubectl create secret generic gossip-keys --from-file=keys
#   kubectl create configmap gossip --from-literal=cluster=NAME
#   kubectl apply --server-side --force-conflicts -f kubernetes.yaml
#   kubectl rollout status statefulset/gossip
#   kubectl exec gossip-0 -- /gossip members
#
# Do not apply this over a running StatefulSet that has no volume claim or no key. Follow the steps
# in CHANGELOG.md.
#
# A cluster cannot be renamed. If yours already runs without a name, leave NAME empty.
#
# A client-side apply merges ports by number alone, so an update can drop those of 7946.
---
apiVersion: v1
kind: Service
metadata:
  name: gossip
  labels:
    app.kubernetes.io/name: gossip
spec:
  # Headless: each pod gets its own DNS name.
  clusterIP: None
  # Pods must resolve each other before they can become ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: gossip
  ports:
    - name: gossip
      port: 7946
      protocol: UDP
    # For --transport=tcp or auto. The prefix tells a service mesh not to expect HTTP.
    - name: tcp-gossip
      port: 7946
      protocol: TCP
    # For monitoring, which must include unready pods. Clients use gossip-api.
    - name: http
      port: 7980
---
# For HTTP clients. It leaves out unready pods.
apiVersion: v1
kind: Service
metadata:
  name: gossip-api
  labels:
    app.kubernetes.io/name: gossip-api
spec:
  selector:
    app.kubernetes.io/name: gossip
  ports:
    - name: http
      port: 7980
---
# A drain waits until the previous pod's replacement has synced, so that the cluster stays ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: gossip
  labels:
    app.kubernetes.io/name: gossip
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: gossip
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: gossip
  labels:
    app.kubernetes.io/name: gossip
spec:
  serviceName: gossip
  replicas: 3
  # No pod is ready without a peer, so none may block the others from starting.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: gossip
  template:
    metadata:
      labels:
        app.kubernetes.io/name: gossip
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "7980"
    spec:
      # Time for a graceful leave. Keep it above leave_timeout (20 s).
      terminationGracePeriodSeconds: 30
      # The variables for the Service would start with GOSSIP_, like the agent's settings.
      enableServiceLinks: false
      # Spreads the copies of the map over nodes, if there are enough.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: gossip
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        # Volumes and Secrets belong to root, so the agent needs this group to use them.
        fsGroup: 65532
        # Otherwise each start would add group access to the store, which the agent keeps private.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: gossip
          image: gossip:latest
          imagePullPolicy: IfNotPresent
          args:
            - agent
            - --name=$(POD_NAME)
            - --cluster=$(CLUSTER_NAME)
            # For IPv6 pods: --bind=[$(POD_IP)]:7946 and, below, --http=[::]:7980
            - --bind=$(POD_IP):7946
            # Any two pods form the cluster. For a single replica, keep only the first seed.
            - --seed=gossip-0.gossip:7946
            - --seed=gossip-1.gossip:7946
            - --seed=gossip-2.gossip:7946
            - --key-file=/etc/gossip/keys
            - --state=/var/lib/gossip
            - --socket=/run/gossip/agent.sock
            # Serves probes, metrics and members. Values of the map need --http-token-file.
            - --http=0.0.0.0:7980
            - --http-public
            - --json
          env:
            # No default is safe, so a pod waits until the ConfigMap exists.
            - name: CLUSTER_NAME
              valueFrom:
                configMapKeyRef:
                  name: gossip
                  key: cluster
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: GOSSIP_SOCKET
              value: /run/gossip/agent.sock
          ports:
            - name: gossip
              containerPort: 7946
              protocol: UDP
            - name: tcp-gossip
              containerPort: 7946
              protocol: TCP
            - name: http
              containerPort: 7980
          # No probe is answered while the store is verified or repaired. This allows ten minutes.
          startupProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 2
            failureThreshold: 300
          # Restarts an agent that hangs.
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 10
            failureThreshold: 3
          # Ready once the agent has joined and synced the shared map.
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
          resources:
            requests:
              cpu: 10m
              memory: 32Mi
            limits:
              # Twelve times max_map: a full map of tiny keys, with a store and an import.
              memory: 768Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: run
              mountPath: /run/gossip
            - name: keys
              mountPath: /etc/gossip
            - name: state
              mountPath: /var/lib/gossip
      volumes:
        - name: run
          emptyDir:
            medium: Memory
        - name: keys
          secret:
            secretName: gossip-keys
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 1Gi
