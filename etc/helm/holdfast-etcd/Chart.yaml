apiVersion: v2
name: holdfast-etcd
description: An etcd cluster that backs itself up and heals itself
type: application
version: 0.1.0
appVersion: "0.1.0"
# Before 1.27, a StatefulSet does not replace the deleted claim of a pending pod.
kubeVersion: ">=1.27.0-0"
