apiVersion: v2
name: holdfast-etcd
description: An etcd cluster that backs itself up and heals itself
type: application
version: 0.2.0
appVersion: "0.2.0"
# Before 1.27, a StatefulSet does not replace the deleted claim of a pending pod.
kubeVersion: ">=1.27.0-0"
