apiVersion: v2
name: holdfast
description: The Holdfast agent beside each control-plane node's etcd
type: application
version: 0.3.0
appVersion: "0.2.0"
kubeVersion: ">=1.25.0-0"
