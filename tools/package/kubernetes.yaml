# Three nodes in Kubernetes. README.md beside this file says how to make the image and the secret, and how to upgrade and scale.

# The seed name: it resolves to the addresses of all pods.
apiVersion: v1
kind: Service
metadata:
  name: ringdove-peers
spec:
  clusterIP: None
  ipFamilyPolicy: PreferDualStack
  # A node is ready only after it has found the others, so their addresses must be in DNS before that.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: ringdove
  ports:
    - { name: tcp, port: 7400, protocol: TCP }
    - { name: gossip, port: 7400, protocol: UDP }
---
# For clients: leads to any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: ringdove
spec:
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: ringdove
  ports:
    - { name: tcp, port: 7400, protocol: TCP }
---
# A quorum is two of three replicas, so a pod is evicted only while all others are ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ringdove
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: ringdove
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ringdove
  labels:
    app.kubernetes.io/name: ringdove
spec:
  serviceName: ringdove-peers
  # Keep this equal to the size of the running cluster. Do not remove it: `kubectl apply` would then set it to 1.
  replicas: 3
  # The cluster is founded when RINGDOVE_EXPECT nodes run. With pods started in order, the first would wait for ever.
  podManagementPolicy: Parallel
  # A rolling update ignores the disruption budget, and would stop a pod while another one is down.
  # So a change of this file restarts no pod: `replace-pods` beside it does that, with evictions.
  updateStrategy:
    type: OnDelete
    # Removes the default that an existing StatefulSet has, which the API server refuses together with OnDelete.
    rollingUpdate: null
  selector:
    matchLabels:
      app.kubernetes.io/name: ringdove
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ringdove
    spec:
      automountServiceAccountToken: false
      # Otherwise the Service `ringdove` would add variables that begin with RINGDOVE_.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        # Lets the node write to its volume and read the secret, which both belong to root.
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: ringdove
      containers:
        - name: ringdove
          # Replace this with the name and tag of the image that you have pushed.
          image: localhost/ringdove:VERSION
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          env:
            - name: RINGDOVE_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: POD_IP
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            # IPv4 and IPv6, whichever the pod has.
            - name: RINGDOVE_LISTEN
              value: "[::]:7400"
            # Not the name of the pod: after a restart that may still resolve to the previous address.
            # The port is the default, 7400. Do not append it: an IPv6 address would then need brackets.
            - name: RINGDOVE_ADVERTISE
              value: $(POD_IP)
            - name: RINGDOVE_SEEDS
              value: ringdove-peers:7400
            # This many nodes found the cluster. It stays as it is when the set grows: further pods join.
            # At the first start, keep `replicas` below twice this number, or the pods could found two clusters.
            - name: RINGDOVE_EXPECT
              value: "3"
            # Keeps a node out of the cluster of another namespace, whose pod may have taken over an address that is still in DNS.
            - name: RINGDOVE_CLUSTER
              value: $(NAMESPACE)
            # A pod that has lost its volume comes back at another address, and takes the place of the member of its name.
            - name: RINGDOVE_REPLACE_BY_NAME
              value: "true"
            # The names that HTTP clients may use, and that the certificate has.
            - name: RINGDOVE_HOSTS
              value: ringdove,ringdove.$(NAMESPACE),ringdove.$(NAMESPACE).svc,ringdove.$(NAMESPACE).svc.cluster.local,$(RINGDOVE_NAME).ringdove-peers
            # Below the top of the volume, so that the node creates the directory and only it can read it.
            - name: RINGDOVE_DATA
              value: /data/node
            - name: RINGDOVE_SECRET_FILE
              value: /etc/ringdove/cluster.secret
          ports:
            - { name: tcp, containerPort: 7400, protocol: TCP }
            - { name: gossip, containerPort: 7400, protocol: UDP }
          # A node with a secret speaks only TLS. The probes need no token.
          startupProbe:
            httpGet: { scheme: HTTPS, port: tcp, path: /health/live }
            periodSeconds: 2
            timeoutSeconds: 5
            # Half an hour to load a large log.
            failureThreshold: 900
          livenessProbe:
            httpGet: { scheme: HTTPS, port: tcp, path: /health/live }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { scheme: HTTPS, port: tcp, path: /health/ready }
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            # The node divides the memory limit among its parts. Without a limit it would divide the machine's memory.
            # The request equals the limit, so that a machine that is short of memory evicts other pods first.
            requests: { cpu: 500m, memory: 2Gi }
            limits: { memory: 2Gi }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: pages, mountPath: /pages }
            - { name: tmp, mountPath: /tmp }
            - { name: secret, mountPath: /etc/ringdove, readOnly: true }
      volumes:
        # The restore-detection file must be in memory, and not in a snapshot of the data.
        - name: pages
          emptyDir: { medium: Memory }
        # For the temporary files of commands such as `verify`, `restore` and `import`, which can be large.
        - name: tmp
          emptyDir: {}
        - name: secret
          secret:
            secretName: ringdove
            # 0440 in octal: only root and the group of fsGroup can read it.
            defaultMode: 288
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
---
# After `kubectl scale`, applying this file with its old `replicas` would stop members that still have their data.
# This policy refuses that, and leaves `kubectl scale` alone. It and its binding serve all namespaces, and need
# Kubernetes 1.30 and the rights of a cluster administrator. Everything above also works without them.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: ringdove-replicas
spec:
  matchConstraints:
    # The defaults are spelled out, or each `kubectl apply` would see a difference.
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector:
      matchLabels:
        app.kubernetes.io/name: ringdove
    resourceRules:
      - { apiGroups: [apps], apiVersions: [v1], resources: [statefulsets], operations: [UPDATE], scope: "*" }
  validations:
    - expression: object.spec.replicas >= oldObject.spec.replicas
      messageExpression: >-
        'this change would stop members that may still have data; set `replicas: ' + string(oldObject.spec.replicas) +
        '` in the manifest. To remove a node, run `ringdove apply leave` and then `kubectl scale`'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: ringdove-replicas
spec:
  policyName: ringdove-replicas
  validationActions: [Deny]
