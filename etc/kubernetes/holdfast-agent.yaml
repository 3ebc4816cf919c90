# The agent as a static pod beside kubeadm's etcd: it runs also while the API server is down.
#
# Before: agent.yaml, encryption.yaml and, for S3, agent.env in /etc/holdfast as for the systemd unit, with
# `listen: 127.0.0.1:9979` in the first, and the image on the node (`make release`, then
# `ctr -n k8s.io images import holdfast-*.oci.tar`). Then copy this file to /etc/kubernetes/manifests.
apiVersion: v1
kind: Pod
metadata:
  name: holdfast-agent
  namespace: kube-system
  labels:
    app.kubernetes.io/name: holdfast
    app.kubernetes.io/component: agent
spec:
  hostNetwork: true
  priorityClassName: system-node-critical
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    seccompProfile:
      type: RuntimeDefault
  # A backup may finish or be abandoned cleanly.
  terminationGracePeriodSeconds: 90
  containers:
    - name: agent
      image: holdfast:0.2.0
      imagePullPolicy: IfNotPresent
      args: [agent]
      securityContext:
        runAsUser: 0
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
      resources:
        requests:
          cpu: 50m
          memory: 128Mi
      livenessProbe:
        httpGet:
          host: 127.0.0.1
          path: /livez
          port: 9979
        initialDelaySeconds: 30
        periodSeconds: 30
        failureThreshold: 4
      volumeMounts:
        - {name: configuration, mountPath: /etc/holdfast, readOnly: true}
        # Without `controlPlane:` in agent.yaml, /etc/kubernetes/pki/etcd is enough in the place of these four. With it,
        # also mount `controlPlane.paths`, other folders whose files the manifests name, and /etc/sysconfig if kubelet has
        # a file there. Mount folders: a single file would not show that it was replaced.
        - {name: kubernetes, mountPath: /etc/kubernetes, readOnly: true}
        # The propagation keeps this pod from holding on to the volumes of other pods.
        - {name: kubelet, mountPath: /var/lib/kubelet, readOnly: true, mountPropagation: HostToContainer}
        - {name: defaults, mountPath: /etc/default, readOnly: true}
        - {name: units, mountPath: /etc/systemd/system, readOnly: true}
        - {name: state, mountPath: /var/lib/holdfast}
        # A vault in a directory of the node, `vault.url: file:///srv/vault`:
        # - {name: vault, mountPath: /srv/vault}
        - {name: tmp, mountPath: /tmp}
  volumes:
    - name: configuration
      hostPath: {path: /etc/holdfast, type: Directory}
    - name: kubernetes
      hostPath: {path: /etc/kubernetes, type: Directory}
    - name: kubelet
      hostPath: {path: /var/lib/kubelet, type: Directory}
    - name: defaults
      hostPath: {path: /etc/default, type: DirectoryOrCreate}
    - name: units
      hostPath: {path: /etc/systemd/system, type: DirectoryOrCreate}
    - name: state
      hostPath: {path: /var/lib/holdfast, type: DirectoryOrCreate}
    # - name: vault
    #   hostPath: {path: /srv/vault, type: Directory}
    - name: tmp
      emptyDir: {}
